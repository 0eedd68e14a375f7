---
- name: Set up healing
  become: true
  block:
    - name: Copy the program that cycles a machine
      ansible.builtin.copy:
        src: "{{ holdfast_power_cycle | expanduser | realpath }}"
        dest: /etc/holdfast/power-cycle
        mode: "0755"

    - name: Copy its passwords
      ansible.builtin.copy:
        src: "{{ holdfast_power_conf | expanduser | realpath }}"
        dest: /etc/holdfast/power.conf
        mode: "0600"
      diff: false
      when: holdfast_power_conf != ''

    - name: Create the file of passwords, which the unit needs
      ansible.builtin.copy:
        content: ""
        dest: /etc/holdfast/power.conf
        mode: "0600"
        force: false

    - name: Create the directory of the unit's settings
      ansible.builtin.file:
        path: /etc/systemd/system/holdfast-heal.service.d
        state: directory
        mode: "0755"

    # `systemctl edit` writes override.conf, which sorts later and so takes precedence.
    - name: Set the flags of healing
      ansible.builtin.copy:
        content: |
          [Service]
          Environment="HEAL_FLAGS=--cycle /etc/holdfast/power-cycle {{ holdfast_heal_flags }}"
        dest: /etc/systemd/system/holdfast-heal.service.d/ansible.conf
        mode: "0644"

    # An interrupted run may have written the file, so this does not depend on the last task.
    - name: Load the flags of healing
      ansible.builtin.systemd: {daemon_reload: true}
