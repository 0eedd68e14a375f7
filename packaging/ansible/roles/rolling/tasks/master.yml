---
- name: Read the master's release
  ansible.builtin.command: {argv: "{{ holdfast_server_wait + [holdfast_address] }}"}
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_before
  changed_when: false
  check_mode: false
  when: holdfast_is_upgrade

- name: Install the package
  ansible.builtin.include_role: {name: holdfast.cluster.common, tasks_from: install}
  when: holdfast_is_upgrade and holdfast_installs

# The running release decides, because an interrupted run may have installed the package.
- name: Restart the master unless it is up to date
  when: >-
    not holdfast_is_upgrade or holdfast_release != ((holdfast_before.stdout | from_json).masters
    | selectattr('host', 'eq', holdfast_address) | first).version
  block:
    - name: Prepare the master's stop
      ansible.builtin.import_tasks: release_master.yml

    - name: Restart the master
      ansible.builtin.systemd: {name: holdfast-master, state: restarted}
      become: true

    - name: Wait until the master is back
      ansible.builtin.command:
        argv: "{{ holdfast_server_wait + [holdfast_address] + holdfast_new_release }}"
      delegate_to: localhost
      become: false
      vars: {ansible_become: false}
      register: holdfast_after
      changed_when: false

    - name: Stop if the master has rejected its settings
      ansible.builtin.assert:
        that: master.settings_error is none
        fail_msg: >-
          The master of {{ inventory_hostname }} runs with its earlier settings:
          {{ master.settings_error }}
        quiet: true
      vars:
        master: >-
          {{ (holdfast_after.stdout | from_json).masters
          | selectattr('host', 'eq', holdfast_address) | first }}
      when: holdfast_after is not skipped
