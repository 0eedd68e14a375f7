---
# Installs holdfast_package in place of any other version. The package restarts no process.
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ holdfast_package | expanduser | realpath }}"
    dest: /var/cache/apt/holdfast.deb
    mode: "0644"
  become: true

# Unlike apt-get, the apt module fails if a recommended package is not available.
- name: Install the package # noqa: command-instead-of-module
  ansible.builtin.command: >-
    apt-get install --yes --reinstall --allow-downgrades -o DPkg::Lock::Timeout=300
    /var/cache/apt/holdfast.deb
  environment: {DEBIAN_FRONTEND: noninteractive, NEEDRESTART_SUSPEND: "1"}
  become: true
  changed_when: true

- name: Delete the package's copy
  ansible.builtin.file:
    path: /var/cache/apt/holdfast.deb
    state: absent
  become: true
