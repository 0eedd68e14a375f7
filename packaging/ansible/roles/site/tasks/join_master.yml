---
- name: Stop a master that is no member, or has lost its data
  ansible.builtin.systemd: {name: holdfast-master, state: stopped}
  become: true

- name: Join the master
  ansible.builtin.import_tasks: join.yml
  vars:
    holdfast_kind: master
    holdfast_token_flags: >-
      {{ holdfast_replaces | map('regex_replace', '^', '--replaces=') | list }}

- name: Start the new master
  ansible.builtin.systemd: {name: holdfast-master, state: started, enabled: true}
  become: true

- name: Wait until the new master votes
  ansible.builtin.command:
    argv: "{{ holdfast_cli + ['server', 'wait', holdfast_address] }}"
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  changed_when: false
