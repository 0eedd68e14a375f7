---
# Changes nothing.
- name: Wait for a host that an interrupted run has rebooted
  ansible.builtin.wait_for_connection: {timeout: "{{ holdfast_timeout }}"}

- name: Check the hosts
  ansible.builtin.import_tasks: check_hosts.yml

- name: Look for the drain of an interrupted run
  ansible.builtin.stat: {path: "{{ holdfast_drain_marker }}"}
  become: true
  register: holdfast_marker

- name: Refuse to reactivate an agent that an operator has taken out of use
  ansible.builtin.assert:
    # The mark outlasts a drain that an operator has cancelled.
    that: >-
      (holdfast_agent.stdout | from_json).activation
      in ['ACTIVE'] + (['DRAINING', 'DRAINED'] if holdfast_marker.stat.exists else [])
    fail_msg: >-
      The agent of {{ inventory_hostname }} is {{ (holdfast_agent.stdout | from_json).activation }},
      and would be active after its reboot. Run `holdfast agent reactivate {{ holdfast_address }}`,
      or leave the host out with --limit.
    quiet: true
  when: holdfast_is_agent

# Its stopped instances use up their disruption budgets, so any other drain would wait for ever.
- name: Put the host of an interrupted run first
  ansible.builtin.add_host: {name: "{{ item }}", groups: holdfast_order}
  loop: "{{ ansible_play_hosts }}"
  when: hostvars[item].holdfast_marker.stat.exists
  changed_when: false

- name: Check the masters, and put the leader last
  ansible.builtin.import_tasks: order.yml
