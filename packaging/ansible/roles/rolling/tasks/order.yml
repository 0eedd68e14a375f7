---
# Adds the hosts to the group holdfast_order: the followers, the leader, and then the others. A play
# takes the hosts of a group in the order in which they were added.
- name: Wait until all masters are in step, with one to spare
  ansible.builtin.command:
    argv: "{{ holdfast_server_wait + (holdfast_spare if stops_master else []) }}"
  delegate_to: localhost
  become: false
  vars:
    ansible_become: false
    facts: "{{ ansible_play_hosts | map('extract', hostvars) }}"
    stops_master: >-
      {{ holdfast_step != 'restart' and ansible_play_hosts | intersect(holdfast_master_hosts) != []
      or facts | map(attribute='holdfast_restart_master', default=false) | map('bool') is any }}
    stops_agent: >-
      {{ holdfast_step != 'restart'
      or facts | map(attribute='holdfast_restart_agent', default=false) | map('bool') is any }}
  run_once: true
  register: holdfast_in_step
  changed_when: false
  check_mode: false
  when: stops_master or stops_agent

- name: Put the hosts in order
  ansible.builtin.add_host: {name: "{{ item }}", groups: holdfast_order}
  loop: >-
    {{ (holdfast_master_hosts | reject('in', leader) | list + leader + holdfast_agent_hosts)
    | unique | select('in', ansible_play_hosts) | list }}
  vars:
    address: "{{ (holdfast_in_step.stdout | default('{}') | from_json).leader | default('') }}"
    leader: "{{ holdfast_addresses.items() | selectattr(1, 'eq', address) | map('first') | list }}"
  changed_when: false
