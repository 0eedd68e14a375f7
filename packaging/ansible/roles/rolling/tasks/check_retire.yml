---
- name: Look the hosts up in the cluster
  ansible.builtin.import_tasks: members.yml

- name: List the agents that are gone
  ansible.builtin.command: {argv: "{{ holdfast_cli + ['agent', 'list', '--gone'] }}"}
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  run_once: true
  register: holdfast_gone
  changed_when: false
  check_mode: false

- name: Look for the host's processes
  ansible.builtin.command: # noqa: command-instead-of-module
    argv: [systemctl, is-active, holdfast-master, holdfast-agent]
  register: holdfast_units
  changed_when: false
  failed_when: holdfast_units.stdout_lines | length != 2
  check_mode: false

# With a wrong address, the host would lose its package without a drain. An interrupted run leaves
# no such process, because a removed master exits, and a gone agent is listed.
- name: Refuse a process that the cluster does not know
  ansible.builtin.assert:
    that: item.unit != 'active' or item.members | length > 0
    fail_msg: >-
      {{ inventory_hostname }} runs holdfast-{{ item.kind }}, but the cluster
      '{{ holdfast_context }}' has no {{ item.kind }} at {{ holdfast_address }}. Correct
      holdfast_context or holdfast_address, or stop the process.
    quiet: true
  loop:
    - kind: master
      unit: "{{ holdfast_units.stdout_lines[0] }}"
      members: "{{ holdfast_own_masters }}"
    - kind: agent
      unit: "{{ holdfast_units.stdout_lines[1] }}"
      members: >-
        {{ holdfast_own_agents + holdfast_gone.stdout | from_json
        | selectattr('hostname', 'eq', holdfast_address) | list }}
  loop_control: {label: "{{ item.kind }}"}

- name: Refuse a host that the cluster lists twice
  ansible.builtin.assert:
    that: holdfast_own_agents | length < 2
    fail_msg: >-
      The agents {{ holdfast_own_agents | map(attribute='id') | join(' and ') }} are both on
      {{ holdfast_address }}, as after a start without the disk. Follow `holdfast doctor` first.
    quiet: true

- name: Check the masters
  run_once: true
  vars:
    leaving: >-
      {{ ansible_play_hosts | map('extract', hostvars, 'holdfast_own_masters') | flatten
      | map(attribute='id') | list }}
    remaining: >-
      {{ holdfast_servers | selectattr('role', 'eq', 'voter') | rejectattr('id', 'in', leaving)
      | map(attribute='advertise') | list }}
  block:
    - name: Refuse to leave an even number of masters, or none to spare
      ansible.builtin.assert:
        that: remaining | length is odd and (remaining | length > 1 or holdfast_allow_outage | bool)
        fail_msg: >-
          The cluster would be left with {{ remaining | length }} of its masters
          ({{ remaining | join(', ') }}), but needs an odd number, and 3 to survive a failure.
          First add a master with the playbook site, or retire another one too.
        quiet: true
      when: leaving | length > 0

    - name: Wait until all masters are in step
      ansible.builtin.command: {argv: "{{ holdfast_server_wait }}"}
      delegate_to: localhost
      become: false
      vars: {ansible_become: false}
      changed_when: false
      check_mode: false

- name: Check that the other agents can take the work
  delegate_to: localhost
  become: false
  vars:
    ansible_become: false
    active: "{{ holdfast_own_agents | selectattr('activation', 'eq', 'ACTIVE') | list }}"
  when: active | length > 0
  block:
    # Otherwise a volume could move to an agent that leaves next.
    - name: Keep new work off the agents
      ansible.builtin.command: {argv: "{{ holdfast_cli + ['agent', 'deactivate', active[0].id] }}"}
      changed_when: true

    - name: Plan the moves
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['agent', 'drain', active[0].id, '--move-all', '--dry-run'] }}"
      register: holdfast_plan
      changed_when: false
      failed_when: false
      check_mode: false

    - name: Stop unless every agent has a plan
      vars:
        refusals: >-
          {{ ansible_play_hosts | map('extract', hostvars, 'holdfast_plan')
          | selectattr('rc', 'defined') | rejectattr('rc', 'eq', 0) | map(attribute='stderr') | list }}
      when: refusals | length > 0
      block:
        - name: Reactivate the agents
          ansible.builtin.command:
            argv: "{{ holdfast_cli + ['agent', 'reactivate', active[0].id] }}"
          changed_when: true

        - name: Refuse hosts whose work cannot move
          ansible.builtin.fail: {msg: "{{ refusals | join('; ') }}"}
