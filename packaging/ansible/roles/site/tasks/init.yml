---
# Changes only the control machine. The agents join by token, like those that are added later.
- name: Create the cluster's files and context
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  block:
    - name: Write the files of the masters
      ansible.builtin.command:
        argv: >-
          {{ [holdfast_program, 'init', '-o', 'json'] + layout + holdfast_flag_arguments.set }}
      vars:
        layout:
          - --masters={{ holdfast_master_hosts | map('extract', holdfast_addresses) | join(',') }}
          - --out={{ holdfast_init }}
      register: holdfast_written
      changed_when: holdfast_written.rc == 0 and (holdfast_written.stdout | from_json).written != []

    - name: Save the operator's context
      ansible.builtin.command:
        argv:
          ["{{ holdfast_program }}", context, import, "{{ holdfast_init }}/clients/context.toml"]
      changed_when: true
      when: not holdfast_has_context

    - name: Refuse the files of an abandoned formation
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['ca', 'check', holdfast_init ~ '/clients/ca.pem'] }}"
      register: holdfast_own
      changed_when: false
      failed_when: holdfast_own.rc != 0 or not (holdfast_own.stdout | from_json).same_cluster

    - name: Make it the current context, unless there is one
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", context, use, "{{ holdfast_context }}"]
      changed_when: true
      when: holdfast_contexts.stdout | from_json | selectattr('current') | list | length == 0
