---
- name: Join the new agents
  ansible.builtin.include_tasks: join.yml
  vars: {holdfast_kind: agent, holdfast_token_flags: []}
  when: holdfast_agent_joins

- name: Start the agents
  ansible.builtin.systemd: {name: holdfast-agent, state: started, enabled: true}
  become: true
  when: holdfast_is_agent

- name: Ask each process for its settings
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  block:
    - name: Wait for the masters
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['server', 'wait', holdfast_address] }}"
      register: holdfast_master
      changed_when: false
      when: holdfast_is_master

    - name: Wait for the agents
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['agent', 'wait', holdfast_address] }}"
      register: holdfast_agent
      changed_when: false
      when: holdfast_is_agent

# A process that has fallen back to its earlier settings tries again, so the run reports its error.
- name: Note the processes that need a restart
  ansible.builtin.set_fact:
    holdfast_restart_master: >-
      {{ holdfast_is_master and (master.needs_restart or master.settings_error is not none) }}
    holdfast_restart_agent: >-
      {{ holdfast_is_agent and (agent.needs_restart or agent.settings_error is not none) }}
  vars:
    master: >-
      {{ (holdfast_master.stdout | default('{}') | from_json).masters | default([])
      | selectattr('host', 'eq', holdfast_address) | first | default({}) }}
    agent: "{{ holdfast_agent.stdout | default('{}') | from_json }}"
