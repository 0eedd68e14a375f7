---
# Gives the hosts of `holdfast_timer` its principal. The secret is shown only once, so a new host
# means a new secret for all of them. The file stays on the control machine until all have it.
- name: Set up the principal of {{ holdfast_timer }}
  vars:
    role: "{{ holdfast_timer | replace('volume-backup@', '') }}"
    fixed:
      drill: {name: drill, file: drill.toml, flag: --drill}
      heal: {name: healer, file: heal.toml, flag: --heal}
    backup: {name: "backup-{{ role }}", file: "backup-{{ role }}.toml", flag: "--role={{ role }}"}
    principal: "{{ fixed.get(holdfast_timer, backup) }}"
    pending: "{{ holdfast_local }}/{{ principal.file }}"
  block:
    - name: Look for the file of {{ holdfast_timer }}
      ansible.builtin.stat: {path: "/etc/holdfast/{{ principal.file }}", get_checksum: false}
      become: true
      register: holdfast_context_file

    - name: Note the hosts that lack it
      ansible.builtin.set_fact:
        holdfast_lacks_file: >-
          {{ holdfast_timer in holdfast_timers and not holdfast_context_file.stat.exists }}

    - name: Get a secret
      run_once: true
      delegate_to: localhost
      become: false
      vars: {ansible_become: false}
      when:
        - holdfast_hosts | map('extract', hostvars, 'holdfast_lacks_file') is any
        - pending is not file
      block:
        - name: List the principals
          ansible.builtin.command:
            argv: "{{ holdfast_cli + ['principal', 'list'] }}"
          register: holdfast_principals
          changed_when: false

        - name: Create the principal, or rotate its secret
          ansible.builtin.command:
            argv: "{{ holdfast_cli + ['principal'] + verb + [principal.name, '--file', pending] }}"
          vars:
            names: "{{ holdfast_principals.stdout | from_json | map(attribute='name') | list }}"
            verb: "{{ ['rotate'] if principal.name in names else ['create', principal.flag] }}"
          changed_when: true

    - name: Copy the file of {{ holdfast_timer }}
      ansible.builtin.copy: {src: "{{ pending }}", dest: /etc/holdfast/, mode: "0600"}
      become: true
      diff: false
      when: pending is file and (holdfast_lacks_file or holdfast_context_file.stat.exists)

    - name: Delete the file from the control machine
      ansible.builtin.file: {path: "{{ pending }}", state: absent}
      run_once: true
      delegate_to: localhost
      become: false
      vars: {ansible_become: false}
