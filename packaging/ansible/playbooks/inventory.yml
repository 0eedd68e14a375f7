---
# The start of the other playbooks. Ansible would skip their plays, and report success, if a group
# were empty or misspelled.
- name: Check the inventory
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Refuse an empty group
      ansible.builtin.assert:
        that: groups[group] | default([]) | length > 0
        fail_msg: The inventory has no host in the group {{ group }}.
        quiet: true
      vars:
        group: "{{ holdfast_needed_group | default('holdfast_masters') }}"
