---
- name: Refuse an unknown timer
  ansible.builtin.assert:
    that: holdfast_timers is not string and unknown | length == 0
    fail_msg: >-
      holdfast_timers of {{ inventory_hostname }} is {{ holdfast_timers | to_json }}. Expected a
      list with drill, heal or volume-backup@ROLE.
    quiet: true
  vars:
    unknown: >-
      {{ holdfast_timers | reject('match', '(drill|heal|volume-backup@[-.a-zA-Z0-9_]+)$') | list }}

- name: Refuse healing without its files
  ansible.builtin.assert:
    that:
      - (holdfast_power_cycle | expanduser) is file
      - holdfast_power_conf == '' or (holdfast_power_conf | expanduser) is file
    fail_msg: >-
      The timer heal needs files on the control machine, but holdfast_power_cycle is
      '{{ holdfast_power_cycle }}', and the optional holdfast_power_conf is
      '{{ holdfast_power_conf }}'.
    quiet: true
  when: "'heal' in holdfast_timers"

- name: Refuse a volume backup without a repository
  ansible.builtin.assert:
    that: holdfast_volume_backups.get(item, {}).RESTIC_REPOSITORY is defined
    fail_msg: volume-backup@{{ item }} needs holdfast_volume_backups.{{ item }}.RESTIC_REPOSITORY.
    quiet: true
  loop: "{{ holdfast_backup_roles }}"

- name: Note the chosen timers
  ansible.builtin.set_fact:
    holdfast_given_timers: "{{ holdfast_timers }}"
