---
- name: Remove the agent
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  when: holdfast_own_agents | length > 0
  block:
    - name: Move the volumes away
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['agent', 'drain', holdfast_address, '--move-all', '--yes'] }}"
      register: holdfast_drain
      changed_when: holdfast_drain.rc == 0 and (holdfast_drain.stdout | from_json).changed

    - name: Remove the agent unless it has the only copy of a volume
      ansible.builtin.command:
        argv: "{{ holdfast_cli + ['agent', 'gone', holdfast_address, '--if-empty', '--yes'] }}"
      changed_when: true
