---
holdfast_local: "{{ holdfast_directory | expanduser | realpath }}"
# The output of `holdfast init`, which names the context after it. It is deleted once the cluster
# has formed.
holdfast_init: "{{ holdfast_local }}/init/{{ holdfast_context }}"

holdfast_is_master: "{{ inventory_hostname in holdfast_master_hosts }}"
holdfast_is_agent: "{{ inventory_hostname in holdfast_agent_hosts }}"

# What shows that a host has had a process, apart from its files in /etc/holdfast.
holdfast_traces:
  master:
    - /var/lib/holdfast/master/raft-log.redb
    - /var/lib/holdfast/master/raft-snapshot.redb
    - /etc/systemd/system/multi-user.target.wants/holdfast-master.service
  agent:
    - /var/lib/holdfast/agent/meta
    - /var/lib/holdfast/agent/volumes
    - /etc/systemd/system/multi-user.target.wants/holdfast-agent.service

# The flags may be variables of their own group, which other hosts do not see.
holdfast_flags:
  master: "{{ hostvars[holdfast_master_hosts[0]].holdfast_given_flags.master }}"
  agent: "{{ hostvars[(holdfast_agent_hosts + holdfast_hosts)[0]].holdfast_given_flags.agent }}"

# The arguments of `settings set`, which `init` takes too, and those of `settings unset`.
holdfast_flag_arguments: >-
  {%- set all = {'set': [], 'unset': []} -%}
  {%- for kind, flags in holdfast_flags.items() -%}
  {%- for name, value in flags.items() -%}
  {%- set text = value if value is string
    else value | join(',') if value is sequence else value | to_json -%}
  {%- set flag = '--' ~ kind ~ '-flag=' ~ name -%}
  {%- set _ = all.unset.append(flag) if value is none else all.set.append(flag ~ '=' ~ text) -%}
  {%- endfor -%}
  {%- endfor -%}
  {{ all }}

holdfast_backup_roles: >-
  {{ holdfast_timers | select('match', 'volume-backup@') | map('replace', 'volume-backup@', '')
  | list }}
