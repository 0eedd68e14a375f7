---
# Joins the process `holdfast_kind`. A new token revokes an earlier join that never took effect.
- name: Join by token
  block:
    - name: Find the leader
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['server', 'list'] }}"
      delegate_to: localhost
      become: false
      vars: {ansible_become: false}
      register: holdfast_servers
      changed_when: false

    - name: Create a token
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['token', 'create'] + flags + holdfast_token_flags }}"
      delegate_to: localhost
      become: false
      vars:
        ansible_become: false
        flags: [--for, "{{ holdfast_kind }}", --host, "{{ holdfast_address }}"]
      register: holdfast_token
      changed_when: true
      no_log: true

    - name: Join the cluster
      ansible.builtin.command:
        argv: [holdfast, join, "{{ leader.advertise }}", --token, "-", -o, json]
        stdin: "{{ (holdfast_token.stdout | from_json).token }}"
      vars:
        leader: "{{ holdfast_servers.stdout | from_json | selectattr('leader') | first }}"
      become: true
      changed_when: true
      no_log: true
  rescue:
    # no_log has hidden the error too. The command line prints no token in its errors.
    - name: Report the refused join
      ansible.builtin.fail:
        msg: "{{ ansible_failed_result.stderr | default('the join could not be started') }}"
