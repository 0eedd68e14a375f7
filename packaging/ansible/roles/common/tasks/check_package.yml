---
- name: Refuse a missing package
  ansible.builtin.assert:
    that: holdfast_package is truthy and (holdfast_package | expanduser) is file
    fail_msg: >-
      holdfast_package is '{{ holdfast_package }}', which is not a file on the control machine.
      Set it to the path of the .deb.
    quiet: true

- name: Read the package's fields
  ansible.builtin.command:
    argv:
      - dpkg-deb
      - --show
      - '--showformat={"name": "${Package}", "version": "${Version}", "arch": "${Architecture}"}'
      - "{{ holdfast_package | expanduser | realpath }}"
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_package_fields
  changed_when: false
  check_mode: false

- name: Read the host's architecture
  ansible.builtin.command: dpkg --print-architecture
  register: holdfast_architecture
  changed_when: false
  check_mode: false

- name: Refuse another package
  ansible.builtin.assert:
    that: fields.name == 'holdfast' and fields.arch == holdfast_architecture.stdout
    fail_msg: >-
      {{ holdfast_package }} is {{ fields.name }} for {{ fields.arch }}, but
      {{ inventory_hostname }} needs Holdfast for {{ holdfast_architecture.stdout }}.
    quiet: true
  vars:
    fields: "{{ holdfast_package_fields.stdout | from_json }}"

- name: Note the package's version
  ansible.builtin.set_fact:
    holdfast_package_version: "{{ (holdfast_package_fields.stdout | from_json).version }}"
