---
- name: Set up the backups of {{ holdfast_role }}
  become: true
  vars:
    files: /etc/holdfast/backup-{{ holdfast_role }}
    key: "{{ holdfast_local }}/backup-{{ holdfast_role }}.key"
    variables: "{{ holdfast_volume_backups[holdfast_role] }}"
  block:
    # A repository opens only with its first key, so no copy of the key is ever overwritten.
    - name: Save a key that the host has already
      ansible.builtin.fetch:
        src: "{{ files }}.key"
        dest: "{{ key }}"
        flat: true
        fail_on_missing: false
      when: key is not file
      no_log: true

    - name: Give the host the repository's key
      ansible.builtin.copy:
        content: "{{ lookup('password', key, length=43, chars=['ascii_letters', 'digits']) }}\n"
        dest: "{{ files }}.key"
        mode: "0600"
        force: false
      no_log: true

    - name: Write the timer's environment
      ansible.builtin.copy:
        content: |
          {% for name, value in variables.items() %}
          {{ name }}={{ value | string | quote }}
          {% endfor %}
        dest: "{{ files }}.env"
        mode: "0600"
      no_log: true

    - name: Create the repository's directory
      ansible.builtin.include_tasks: directory.yml
      vars:
        holdfast_writable: "{{ variables.RESTIC_REPOSITORY }}"
      when: variables.RESTIC_REPOSITORY is abs

    # systemd reads the secrets from their files, as for the timer. restic exits with 10 if there is
    # no repository, and the script with 3 if it has created one.
    - name: Create the repository
      ansible.builtin.command:
        argv:
          - systemd-run
          - --quiet
          - --pipe
          - --collect
          - --uid=holdfast
          - --property=EnvironmentFile={{ files }}.env
          - --property=LoadCredential=key:{{ files }}.key
          - sh
        stdin: |
          export RESTIC_PASSWORD_FILE="$CREDENTIALS_DIRECTORY/key"
          restic --no-cache --no-lock cat config >/dev/null </dev/null && exit
          [ $? = 10 ] && restic --no-cache init >/dev/null </dev/null && exit 3
          exit 1
      throttle: 1
      register: holdfast_repository
      changed_when: holdfast_repository.rc == 3
      failed_when: holdfast_repository.rc not in [0, 3]
