---
- name: Drain the agent
  when: holdfast_is_agent
  block:
    - name: Mark the drain as this playbook's
      ansible.builtin.copy: {content: "", dest: "{{ holdfast_drain_marker }}", mode: "0644"}
      become: true

    - name: Stop the agent's tasks
      ansible.builtin.command:
        argv: >-
          {{ holdfast_cli + ['agent', 'drain', holdfast_address, '--wait', '--yes']
          + holdfast_wait_flags }}
      delegate_to: localhost
      become: false
      vars: {ansible_become: false}
      changed_when: true

- name: Prepare the master's stop
  ansible.builtin.import_tasks: release_master.yml
  when: holdfast_is_master

- name: Reboot the host
  ansible.builtin.reboot: {reboot_timeout: "{{ holdfast_timeout }}"}
  become: true

- name: Bring the host back into use
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  block:
    - name: Wait until the master is back
      ansible.builtin.command: {argv: "{{ holdfast_server_wait + [holdfast_address] }}"}
      changed_when: false
      when: holdfast_is_master

    - name: Wait until the agent is back
      ansible.builtin.command: {argv: "{{ holdfast_agent_wait + holdfast_ready }}"}
      changed_when: false
      when: holdfast_is_agent

    - name: Reactivate the agent
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['agent', 'reactivate', holdfast_address] }}"
      changed_when: true
      when: holdfast_is_agent

    - name: Wait until the instances are healthy
      ansible.builtin.command: {argv: "{{ holdfast_agent_wait + holdfast_ready }}"}
      changed_when: false
      when: holdfast_is_agent

- name: Remove the drain's mark
  ansible.builtin.file: {path: "{{ holdfast_drain_marker }}", state: absent}
  become: true
  when: holdfast_is_agent
