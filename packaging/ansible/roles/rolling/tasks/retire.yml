---
- name: Remove the master
  when: holdfast_own_masters | length > 0
  block:
    - name: Prepare the master's stop
      ansible.builtin.import_tasks: release_master.yml

    - name: Remove the master from the cluster
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['server', 'remove', holdfast_address, '--yes'] }}"
      delegate_to: localhost
      become: false
      vars: {ansible_become: false}
      changed_when: true

- name: Look for the package
  ansible.builtin.command: dpkg-query --show --showformat=${db:Status-Status} holdfast
  register: holdfast_installed
  changed_when: false
  failed_when: holdfast_installed.rc not in [0, 1]
  check_mode: false

# That stops and disables the units and timers, and keeps /etc/holdfast and /var/lib/holdfast. The
# apt module would first install python3-apt.
- name: Remove the package # noqa: command-instead-of-module
  ansible.builtin.command: apt-get remove --yes -o DPkg::Lock::Timeout=300 holdfast
  environment: {DEBIAN_FRONTEND: noninteractive}
  become: true
  changed_when: true
  when: holdfast_installed.stdout not in ['', 'not-installed', 'config-files']

- name: Read the host's name
  ansible.builtin.command: uname --nodename
  register: holdfast_nodename
  changed_when: false
  check_mode: false

- name: Tell the masters to expect no more runs of the host's timers
  ansible.builtin.command:
    argv: "{{ holdfast_cli + ['timer', 'retire', '--host', holdfast_nodename.stdout] }}"
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_timers_retired
  changed_when: >-
    holdfast_timers_retired.rc == 0 and (holdfast_timers_retired.stdout | from_json).changed
