---
- name: Give the timers their principals
  ansible.builtin.include_tasks: principal.yml
  loop: >-
    {{ holdfast_hosts | map('extract', hostvars, 'holdfast_given_timers') | flatten | unique
    | list }}
  loop_control: {loop_var: holdfast_timer}

- name: Prepare the timer heal
  ansible.builtin.include_tasks: heal.yml
  when: "'heal' in holdfast_timers"

- name: Prepare the timers of volume backups
  ansible.builtin.include_tasks: volume_backup.yml
  loop: "{{ holdfast_backup_roles }}"
  loop_control: {loop_var: holdfast_role}

- name: Enable the timers
  ansible.builtin.systemd: {name: "holdfast-{{ item }}.timer", state: started, enabled: true}
  loop: "{{ holdfast_timers }}"
  become: true
  register: holdfast_enabled

# The masters watch a timer only once it has reached them.
- name: Run a new healer once
  ansible.builtin.systemd: {name: holdfast-heal.service, state: started}
  become: true
  when: "'heal' in holdfast_enabled.results | select('changed') | map(attribute='item')"

- name: Save the keys, and report
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  block:
    - name: Save the keys for a restore
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['snapshot', 'keys', holdfast_local ~ '/cluster.keys'] }}"
      register: holdfast_keys
      changed_when: holdfast_keys.rc == 0 and (holdfast_keys.stdout | from_json).changed

    # A finding, such as a failing service, is no failure of this playbook.
    - name: Examine the cluster
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", --context, "{{ holdfast_context }}", doctor]
      register: holdfast_doctor
      changed_when: false
      failed_when: holdfast_doctor.rc not in [0, 1]

    - name: Show what doctor says
      ansible.builtin.debug: {msg: "{{ holdfast_doctor.stdout_lines }}"}
