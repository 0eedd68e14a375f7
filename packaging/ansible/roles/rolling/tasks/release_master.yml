---
# Comes right before a master stops.
- name: Prepare the master's stop
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  block:
    - name: Check that the cluster can lose a master
      ansible.builtin.command: {argv: "{{ holdfast_server_wait + holdfast_spare }}"}
      register: holdfast_in_step
      changed_when: false
      check_mode: false

    - name: Hand over the leadership
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['server', 'transfer-leader', '--from', holdfast_address] }}"
      register: holdfast_transfer
      changed_when: holdfast_transfer.rc == 0 and (holdfast_transfer.stdout | from_json).changed
      when: (holdfast_in_step.stdout | from_json).masters | length > 1
