---
# Changes nothing. A master or an agent that the inventory lacks would be stopped unchecked.
- name: Look the hosts up in the cluster
  ansible.builtin.import_tasks: members.yml

- name: Refuse groups that differ from the cluster
  ansible.builtin.assert:
    that: item.is_listed == (item.members | length > 0)
    fail_msg: >-
      {{ inventory_hostname }} is {{ 'in' if item.is_listed else 'not in' }}
      holdfast_{{ item.kind }}s, but the cluster '{{ holdfast_context }}' has
      {{ 'no' if item.is_listed else 'its' }} {{ item.kind }} at {{ holdfast_address }}. Correct
      the groups or holdfast_address, or join the host with the playbook site.
    quiet: true
  loop:
    - {kind: master, is_listed: "{{ holdfast_is_master }}", members: "{{ holdfast_own_masters }}"}
    - {kind: agent, is_listed: "{{ holdfast_is_agent }}", members: "{{ holdfast_own_agents }}"}
  loop_control: {label: "{{ item.kind }}"}

- name: Wait until the agents are connected
  ansible.builtin.command: {argv: "{{ holdfast_agent_wait }}"}
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_agent
  changed_when: false
  check_mode: false
  when: holdfast_is_agent
