---
# Installs holdfast_package, and restarts the processes that run another release, but no task.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

- name: Check the hosts
  hosts: &hosts holdfast_masters:holdfast_agents:!holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  vars: {ansible_pipelining: true}
  tasks:
    - name: Check the package and the hosts
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: check_upgrade}

- name: Upgrade the masters, and then the agents
  ansible.builtin.import_playbook: rolling.yml
  vars: {holdfast_step: upgrade}

- name: Conclude
  hosts: *hosts
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Finish the upgrade if asked, and report
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: finish}
