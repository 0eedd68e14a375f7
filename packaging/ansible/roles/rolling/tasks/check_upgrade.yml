---
# Changes nothing.
- name: Check the package
  ansible.builtin.import_role: {name: holdfast.cluster.common, tasks_from: check_package}

- name: Read the installed version
  ansible.builtin.command:
    argv:
      - dpkg-query
      - --show
      - '--showformat={"status": "${db:Status-Status}", "version": "${Version}"}'
      - holdfast
  register: holdfast_queried
  changed_when: false
  failed_when: holdfast_queried.rc not in [0, 1]
  check_mode: false

- name: Note whether the host needs the package
  ansible.builtin.set_fact:
    holdfast_old_version: "{{ installed.version }}"
    holdfast_installs: >-
      {{ installed != {'status': 'installed', 'version': holdfast_package_version} }}
  vars:
    installed: "{{ holdfast_queried.stdout | default('{\"version\": \"\"}', true) | from_json }}"

- name: Compare the versions
  ansible.builtin.command:
    argv: [dpkg, --compare-versions, "{{ holdfast_old_version }}", le-nl,
           "{{ holdfast_package_version }}"]
  register: holdfast_is_newer
  changed_when: false
  failed_when: holdfast_is_newer.rc not in [0, 1]
  check_mode: false

# A rollback takes the agents first, and is impossible once the upgrade is finished.
- name: Refuse a downgrade, and a host without the package
  ansible.builtin.assert:
    that: holdfast_is_newer.rc == 0
    fail_msg: >-
      {{ inventory_hostname }} has {{ holdfast_old_version | default('no package', true) }}, so
      {{ holdfast_package }} ({{ holdfast_package_version }}) is no upgrade for it.
      {{ 'Roll back by hand.' if holdfast_old_version else 'Install it with the playbook site.' }}
    quiet: true

- name: Check the hosts
  ansible.builtin.import_tasks: check_hosts.yml
