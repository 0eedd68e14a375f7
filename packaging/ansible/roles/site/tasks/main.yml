---
- name: Check the inventory and the hosts
  ansible.builtin.import_tasks: check_hosts.yml

- name: Compare the hosts with the cluster's members
  ansible.builtin.include_tasks: check_members.yml
  when: not holdfast_is_forming

- name: Create the private directory on the control machine
  ansible.builtin.file: {path: "{{ holdfast_local }}", state: directory, mode: "0700"}
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}

# Either of the next two refuses a wrong flag, so they come before the first change of a host.
- name: Write the files of a new cluster
  ansible.builtin.include_tasks: init.yml
  when: holdfast_is_forming

- name: Change the settings
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  when: not holdfast_is_forming
  block:
    - name: Compare the flags with the settings
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['settings', item, '--dry-run'] + holdfast_flag_arguments[item] }}"
      loop: [set, unset]
      when: holdfast_flag_arguments[item] | length > 0
      register: holdfast_trials
      changed_when: false

    - name: Store the settings
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['settings', item.item] + holdfast_flag_arguments[item.item] }}"
      loop: "{{ holdfast_trials.results | default([]) }}"
      loop_control: {label: "{{ item.item }}"}
      when: item is not skipped and (item.stdout | from_json).changed
      changed_when: true

# Only `upgrade` changes the release of a host that has one.
- name: Install the package
  ansible.builtin.include_role: {name: holdfast.cluster.common, tasks_from: install}
  when: holdfast_installed.stdout != 'installed'

- name: Create the directory for the backups of the masters
  ansible.builtin.include_tasks: directory.yml
  vars:
    holdfast_writable: "{{ holdfast_flags.master['snapshot-dir'] }}"
  when: holdfast_is_master and holdfast_flags.master.get('snapshot-dir') is truthy

- name: Copy the files of a new cluster's masters
  ansible.builtin.copy:
    src: "{{ holdfast_init }}/hosts/{{ holdfast_address }}/{{ item }}"
    dest: /etc/holdfast/
    owner: holdfast
    group: holdfast
    mode: "0600"
    directory_mode: "0700"
  loop: [master, master.toml]
  become: true
  diff: false
  when: holdfast_is_forming and holdfast_is_master and not holdfast_has_log

- name: Start the masters
  ansible.builtin.systemd: {name: holdfast-master, state: started, enabled: true}
  become: true
  when: holdfast_is_master and not holdfast_master_joins

- name: Complete the formation
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  block:
    - name: Wait for the new cluster
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['server', 'wait'] }}"
      changed_when: false
      when: holdfast_is_forming

    - name: Keep the files for Prometheus
      ansible.builtin.copy:
        src: "{{ holdfast_init }}/prometheus"
        dest: "{{ holdfast_local }}/"
        mode: preserve
      diff: false
      when: holdfast_is_forming

    # From now on, a master without data is replaced, and never gets its first id again. The first
    # file marks the formation as unfinished, so no run finds half of the others.
    - name: Delete the files of the formation
      ansible.builtin.file: {path: "{{ item }}", state: absent}
      loop: ["{{ holdfast_init }}/clients/context.toml", "{{ holdfast_init | dirname }}"]
