---
- name: Conclude the upgrade
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  block:
    - name: Finish the upgrade
      ansible.builtin.command: {argv: "{{ holdfast_cli + ['upgrade', 'finish'] }}"}
      register: holdfast_finished
      changed_when: holdfast_finished.rc == 0 and (holdfast_finished.stdout | from_json).changed
      when: holdfast_finish | bool

    - name: Read the upgrade's status
      ansible.builtin.command: {argv: "{{ holdfast_cli + ['upgrade', 'status'] }}"}
      register: holdfast_status
      changed_when: false
      check_mode: false

    - name: Report what remains
      ansible.builtin.debug:
        msg: >-
          Feature level {{ status.level }} of {{ status.level_known }} is active.
          {{ 'There is no upgrade to finish.' if status.finished else advice }}
          Hosts on an older release:
          {{ status.older | map(attribute='host') | unique | join(', ') | default('none', true) }}.
      vars:
        status: "{{ holdfast_status.stdout | from_json }}"
        advice: The masters can go back until you repeat this with `-e holdfast_finish=true`.
