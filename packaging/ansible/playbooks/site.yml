---
# Forms a cluster, or brings it in line with the inventory. Each step starts from what the hosts and
# the masters report, so a second run changes nothing, and completes an interrupted one.
- name: Check the inventory
  ansible.builtin.import_playbook: inventory.yml

- name: Prepare the hosts
  hosts: &hosts holdfast_masters:holdfast_agents:!holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  # Without a terminal, a command on a host outlasts an interrupted playbook. Tokens also reach the
  # host without a temporary file.
  vars: &vars {ansible_pipelining: true}
  tasks:
    - name: Check, install and form
      ansible.builtin.import_role: {name: holdfast.cluster.site}

- name: Join the new masters, one at a time
  hosts: holdfast_masters:!holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  vars: *vars
  tasks:
    - name: Join a master
      ansible.builtin.include_role: {name: holdfast.cluster.site, tasks_from: join_master}
      when: holdfast_master_joins

- name: Start the agents
  hosts: *hosts
  gather_facts: false
  any_errors_fatal: true
  vars: *vars
  tasks:
    - name: Start the agents, and find the restarts
      ansible.builtin.import_role: {name: holdfast.cluster.site, tasks_from: converge}

- name: Restart the processes whose settings have changed
  ansible.builtin.import_playbook: rolling.yml
  vars: {holdfast_step: restart}

- name: Finish
  hosts: *hosts
  gather_facts: false
  any_errors_fatal: true
  vars: *vars
  tasks:
    - name: Enable the timers, and report
      ansible.builtin.import_role: {name: holdfast.cluster.site, tasks_from: finish}
