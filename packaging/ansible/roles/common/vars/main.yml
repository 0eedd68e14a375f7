---
holdfast_cli: ["{{ holdfast_program }}", --context, "{{ holdfast_context }}", -o, json]

holdfast_retired_hosts: "{{ groups.holdfast_retired | default([]) }}"
holdfast_master_hosts: >-
  {{ groups.holdfast_masters | default([]) | reject('in', holdfast_retired_hosts) | list }}
holdfast_agent_hosts: >-
  {{ groups.holdfast_agents | default([]) | reject('in', holdfast_retired_hosts) | list }}
holdfast_hosts: "{{ (holdfast_master_hosts + holdfast_agent_hosts) | unique | list }}"

# The address of each host, by its name in the inventory. `hostvars` lacks a role's defaults.
holdfast_addresses: >-
  {%- set all = {} -%}
  {%- for name in holdfast_hosts + holdfast_retired_hosts -%}
  {%- set host = hostvars[name] -%}
  {%- set _ = all.update({name: host.holdfast_address | default(host.ansible_host | default(name))})
  -%}
  {%- endfor -%}
  {{ all }}
