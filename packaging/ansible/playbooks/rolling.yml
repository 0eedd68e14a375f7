---
# The part of `site` and `upgrade` that restarts processes: the followers, the leader, and then the
# agents. With holdfast_step set to `upgrade`, it installs the package and restarts what runs
# another release. With `restart`, the host facts holdfast_restart_master and holdfast_restart_agent
# decide. The first failure ends the run.
- name: Order the masters
  hosts: holdfast_masters:holdfast_agents:!holdfast_retired
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Check the masters, and put the leader last
      ansible.builtin.import_role: {name: holdfast.cluster.rolling, tasks_from: order}

- name: Restart the masters, one at a time
  hosts: holdfast_order:&holdfast_masters
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  # Without a terminal, a command on a host outlasts an interrupted playbook.
  vars: &vars {ansible_pipelining: true}
  tasks:
    - name: Take the next master
      ansible.builtin.include_role: {name: holdfast.cluster.rolling, tasks_from: master}
      when: holdfast_step == 'upgrade' or holdfast_restart_master | default(false) | bool

- name: Restart the agents, one at a time
  hosts: holdfast_order:&holdfast_agents
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  vars: *vars
  tasks:
    - name: Take the next agent
      ansible.builtin.include_role: {name: holdfast.cluster.rolling, tasks_from: agent}
      when: holdfast_step == 'upgrade' or holdfast_restart_agent | default(false) | bool
