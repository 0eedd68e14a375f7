---
# Moves the volumes off the hosts in holdfast_retired, and removes those hosts from the cluster.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml
  vars: {holdfast_needed_group: holdfast_retired}

- name: Check the hosts
  hosts: holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  vars: &vars {ansible_pipelining: true}
  tasks:
    - name: Check the hosts, and keep new work off them
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: check_retire}

# A move can fail late, so all masters stay until the last volume has left.
- name: Retire the agents, one at a time
  hosts: holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  vars: *vars
  tasks:
    - name: Take the next agent
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: retire_agent}

- name: Retire the hosts, one at a time
  hosts: holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  vars: *vars
  tasks:
    - name: Take the next host
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: retire}
