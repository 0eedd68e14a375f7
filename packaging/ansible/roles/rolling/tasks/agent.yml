---
- name: Prepare the agent's upgrade
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  when: holdfast_is_upgrade
  block:
    # --limit may have left some out.
    - name: Check that the masters are upgraded
      ansible.builtin.command: {argv: "{{ holdfast_server_wait + holdfast_new_release }}"}
      changed_when: false

    - name: Read the agent's release
      ansible.builtin.command: {argv: "{{ holdfast_agent_wait }}"}
      register: holdfast_before
      changed_when: false
      check_mode: false

- name: Install the package
  ansible.builtin.include_role: {name: holdfast.cluster.common, tasks_from: install}
  when: holdfast_is_upgrade and holdfast_installs and not holdfast_is_master

- name: Restart the agent
  ansible.builtin.systemd: {name: holdfast-agent, state: restarted}
  become: true
  when: not holdfast_is_upgrade or holdfast_release != (holdfast_before.stdout | from_json).version

# Also without a restart, so that a repeat does not pass the host at which the last run stopped.
- name: Wait until the agent is back
  ansible.builtin.command:
    argv: "{{ holdfast_agent_wait + holdfast_ready + holdfast_new_release }}"
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_after
  changed_when: false

- name: Stop if the agent has rejected its settings
  ansible.builtin.assert:
    that: (holdfast_after.stdout | from_json).settings_error is none
    fail_msg: >-
      The agent of {{ inventory_hostname }} runs with its earlier settings:
      {{ (holdfast_after.stdout | from_json).settings_error }}
    quiet: true
  when: holdfast_after is not skipped
