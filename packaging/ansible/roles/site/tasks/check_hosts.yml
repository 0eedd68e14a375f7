---
# Changes nothing. Finds out what each host has, and whether a cluster is still to be formed.
- name: Refuse --check
  ansible.builtin.assert:
    that: not ansible_check_mode
    fail_msg: site does not support --check, because its later steps depend on the earlier ones.
    quiet: true
  run_once: true

- name: Refuse an even number of masters
  ansible.builtin.assert:
    that: holdfast_master_hosts | length is odd
    fail_msg: >-
      holdfast_masters has an even number of hosts ({{ holdfast_master_hosts | join(', ') }}), which
      tolerates no more failures than one host fewer. Use 1, 3 or 5.
    quiet: true
  run_once: true

- name: Look for the package
  ansible.builtin.command: dpkg-query --show --showformat=${db:Status-Status} holdfast
  register: holdfast_installed
  changed_when: false
  failed_when: holdfast_installed.rc not in [0, 1]

# A host that is left out may be the one with the cluster's data.
- name: Refuse to go on without some hosts
  ansible.builtin.assert:
    that: absent | length == 0
    fail_msg: "site needs all hosts, but these are unreachable or outside --limit: {{ absent }}"
    quiet: true
  vars:
    absent: "{{ holdfast_hosts | reject('in', ansible_play_hosts) | join(', ') }}"
  run_once: true

- name: Check the package
  ansible.builtin.import_role: {name: holdfast.cluster.common, tasks_from: check_package}

- name: Look for files and data
  ansible.builtin.command:
    argv: "{{ ['sh', '-c', script, '-'] + files + holdfast_traces.master + holdfast_traces.agent }}"
  vars:
    script: for path; do [ ! -e "$path" ] || echo "$path"; done
    files: [/etc/holdfast/master/ca.pem, /etc/holdfast/agent/ca.pem, /etc/holdfast/agent/host.pem]
  become: true
  register: holdfast_found
  changed_when: false

- name: List the contexts
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", context, list, -o, json]
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_contexts
  changed_when: false

- name: Note what the hosts have
  ansible.builtin.set_fact:
    holdfast_has_context: "{{ holdfast_context in contexts }}"
    holdfast_is_forming: >-
      {{ holdfast_context not in contexts or (holdfast_init ~ '/clients/context.toml') is file }}
    holdfast_has_log: "{{ holdfast_traces.master[0] in holdfast_found.stdout_lines }}"
    holdfast_master_joins: false
    # `join` writes the certificate last.
    holdfast_agent_joins: >-
      {{ holdfast_is_agent and '/etc/holdfast/agent/host.pem' not in holdfast_found.stdout_lines }}
    holdfast_given_flags:
      master: "{{ holdfast_master_flags }}"
      agent: "{{ holdfast_agent_flags }}"
    holdfast_given_context: "{{ holdfast_context }}"
  vars:
    contexts: "{{ holdfast_contexts.stdout | from_json | map(attribute='name') | list }}"

- name: Refuse variables that contradict each other
  ansible.builtin.assert:
    that: item.is_met
    fail_msg: "{{ inventory_hostname }}: {{ item.rule }}"
    quiet: true
  loop:
    - rule: holdfast_context must be the same for all hosts.
      is_met: "{{ holdfast_context == hostvars[holdfast_hosts[0]].holdfast_given_context }}"
    - rule: holdfast_master_flags must be a dictionary, and the same for all masters.
      is_met: >-
        {{ holdfast_master_flags is mapping
        and (not holdfast_is_master or holdfast_master_flags == holdfast_flags.master) }}
    - rule: holdfast_agent_flags must be a dictionary, and the same for all agents.
      is_met: >-
        {{ holdfast_agent_flags is mapping
        and (not holdfast_is_agent or holdfast_agent_flags == holdfast_flags.agent) }}
    - rule: No other host may have the address {{ holdfast_address }}.
      is_met: >-
        {{ holdfast_addresses.values() | select('eq', holdfast_address) | list | length == 1 }}
  loop_control: {label: "{{ item.rule }}"}

- name: Check the timers
  ansible.builtin.import_tasks: check_timers.yml

- name: Read the certificate authorities that the hosts trust
  ansible.builtin.slurp:
    src: /etc/holdfast/{{ item }}/ca.pem
  loop: [master, agent]
  when: ('/etc/holdfast/' ~ item ~ '/ca.pem') in holdfast_found.stdout_lines
  become: true
  register: holdfast_trusted

- name: Compare them with the context's
  ansible.builtin.command:
    argv: "{{ holdfast_cli + ['ca', 'check', '-'] }}"
    stdin: "{{ item.content | b64decode }}"
  loop: "{{ holdfast_trusted.results }}"
  loop_control: {label: "{{ item.item }}"}
  when: holdfast_has_context and item is not skipped
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_compared
  changed_when: false

- name: Refuse a host of another cluster
  ansible.builtin.assert:
    that: paths | length == 0 or result is not skipped and (result.stdout | from_json).same_cluster
    fail_msg: >-
      {{ inventory_hostname }} has the {{ kind }} of
      {{ 'another cluster than' if holdfast_has_context else 'a cluster, but there is no context' }}
      '{{ holdfast_context }}': {{ paths | join(', ') }}. To manage that cluster, import its context
      with `holdfast context import`, and name it in holdfast_context. Otherwise take the host out
      of the inventory.
    quiet: true
  loop: [master, agent]
  loop_control: {loop_var: kind, index_var: position}
  vars:
    result: "{{ holdfast_compared.results[position] }}"
    paths: >-
      {{ holdfast_found.stdout_lines
      | select('in', holdfast_traces[kind] + ['/etc/holdfast/' ~ kind ~ '/ca.pem']) | list }}
