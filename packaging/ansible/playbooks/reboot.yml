---
# Drains, reboots and checks one host at a time: the followers, the leader, and then the agents.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

- name: Check the hosts
  hosts: holdfast_masters:holdfast_agents:!holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  vars: &vars {ansible_pipelining: true, holdfast_step: reboot}
  tasks:
    - name: Check the hosts, and put them in order
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: check_reboot}

- name: Reboot the hosts, one at a time
  hosts: holdfast_order
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  vars: *vars
  tasks:
    - name: Take the next host
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: reboot}
