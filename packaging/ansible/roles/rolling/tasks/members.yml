---
# Changes nothing. Refuses a host of another cluster, and notes what the masters know of each host.
- name: Find the certificate authorities that the host trusts
  ansible.builtin.find:
    paths: [/etc/holdfast]
    patterns: [ca.pem]
    recurse: true
    depth: 2
  become: true
  register: holdfast_authorities

- name: Read them
  ansible.builtin.slurp: {src: "{{ item }}"}
  loop: >-
    {{ holdfast_authorities.files | map(attribute='path')
    | select('in', ['/etc/holdfast/master/ca.pem', '/etc/holdfast/agent/ca.pem']) | list }}
  become: true
  register: holdfast_trusted

- name: Ask the command line
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  check_mode: false
  block:
    - name: Compare them with the context's
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['ca', 'check', '-'] }}"
        stdin: "{{ item.content | b64decode }}"
      loop: "{{ holdfast_trusted.results }}"
      loop_control: {label: "{{ item.source }}"}
      register: holdfast_compared
      changed_when: false

    - name: List the masters and the agents
      ansible.builtin.command:
        argv: "{{ holdfast_cli + [item, 'list'] }}"
      loop: [server, agent]
      run_once: true
      register: holdfast_lists
      changed_when: false

- name: Refuse a host of another cluster
  ansible.builtin.assert:
    that: (item.stdout | from_json).same_cluster
    fail_msg: >-
      {{ inventory_hostname }} belongs to another cluster than '{{ holdfast_context }}', according
      to its {{ item.item.source }}. Set holdfast_context to that cluster's context, or take the
      host out of the inventory.
    quiet: true
  loop: "{{ holdfast_compared.results }}"
  loop_control: {label: "{{ item.item.source }}"}

- name: Note the host's master and agent
  ansible.builtin.set_fact:
    holdfast_servers: "{{ servers }}"
    holdfast_own_masters: >-
      {{ addresses | zip(known) | selectattr(0, 'eq', holdfast_address) | map('last') | list }}
    holdfast_own_agents: "{{ agents | selectattr('hostname', 'eq', holdfast_address) | list }}"
  vars:
    servers: "{{ holdfast_lists.results[0].stdout | from_json }}"
    agents: "{{ holdfast_lists.results[1].stdout | from_json }}"
    known: "{{ servers | selectattr('advertise') | list }}"
    addresses: >-
      {{ known | map(attribute='advertise') | map('regex_replace', '^\[|\]?:\d+$', '') | list }}
