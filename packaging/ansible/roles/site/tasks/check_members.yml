---
# Changes nothing. Finds the masters that must join a cluster that exists.
- name: Refuse to replace a cluster whose masters are all lost
  ansible.builtin.assert:
    that: holdfast_master_hosts | map('extract', hostvars, 'holdfast_has_log') is any
    fail_msg: >-
      The context '{{ holdfast_context }}' exists, but no master has data. Restore a backup of the
      masters, and run this playbook again.
    quiet: true
  run_once: true

- name: List the masters and the agents
  ansible.builtin.command:
    argv: "{{ holdfast_cli + item }}"
  loop: [[server, list], [agent, list], [agent, list, --gone]]
  run_once: true
  delegate_to: localhost
  become: false
  vars: {ansible_become: false}
  register: holdfast_lists
  changed_when: false

- name: Compare them with the inventory
  vars:
    servers: "{{ holdfast_lists.results[0].stdout | from_json | selectattr('advertise') | list }}"
    addresses: >-
      {{ servers | map(attribute='advertise') | map('regex_replace', '^\[|\]?:\d+$', '') | list }}
    # The members at this host's address. There are none, or one.
    own: >-
      {{ addresses | zip(servers) | selectattr(0, 'eq', holdfast_address) | map('last') | list }}
    agents: "{{ holdfast_lists.results[1].stdout | from_json }}"
  block:
    - name: Refuse a master that the inventory lacks
      ansible.builtin.assert:
        that: unlisted | length == 0
        fail_msg: >-
          The cluster has masters that are not in holdfast_masters: {{ unlisted }}. Add them, or put
          them in holdfast_retired.
        quiet: true
      vars:
        listed: >-
          {{ (holdfast_master_hosts + holdfast_retired_hosts) | map('extract', holdfast_addresses)
          | list }}
        unlisted: "{{ addresses | reject('in', listed) | join(', ') }}"
      run_once: true

    - name: Refuse to replace a master that runs
      ansible.builtin.assert:
        that: holdfast_has_log or own | selectattr('answering') | list | length == 0
        fail_msg: >-
          A master answers at {{ holdfast_address }}, but {{ inventory_hostname }} has no data in
          /var/lib/holdfast/master. Check the host's address and the master's work-dir.
        quiet: true

    - name: Refuse to give up an agent's volumes
      ansible.builtin.assert:
        that: not holdfast_agent_joins or holdfast_address not in agents | map(attribute='hostname')
        fail_msg: >-
          The cluster has an agent on {{ holdfast_address }}, but {{ inventory_hostname }} has lost
          its files. Recover its volumes, and run `holdfast agent gone {{ holdfast_address }}`.
          The host then joins as a new agent.
        quiet: true

    - name: Refuse to start an agent that was removed
      ansible.builtin.assert:
        that: >-
          holdfast_traces.agent[0] not in holdfast_found.stdout_lines
          or holdfast_address in agents | map(attribute='hostname')
          or holdfast_address not in gone | map(attribute='hostname')
        fail_msg: >-
          The agent of {{ inventory_hostname }} was marked gone. Take its volumes back with
          `holdfast agent adopt`, or erase /etc/holdfast/agent and /var/lib/holdfast/agent.
        quiet: true
      vars:
        gone: "{{ holdfast_lists.results[2].stdout | from_json }}"
      when: holdfast_is_agent

    - name: Note the masters that must join
      ansible.builtin.set_fact:
        holdfast_master_joins: "{{ holdfast_is_master and not (holdfast_has_log and own) }}"
        holdfast_replaces: "{{ own | map(attribute='id') | list }}"
