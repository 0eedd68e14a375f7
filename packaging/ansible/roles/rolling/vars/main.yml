---
holdfast_is_master: "{{ inventory_hostname in holdfast_master_hosts }}"
holdfast_is_agent: "{{ inventory_hostname in holdfast_agent_hosts }}"

holdfast_wait_flags: [--timeout, "{{ holdfast_timeout }}s"]
holdfast_server_wait: "{{ holdfast_cli + ['server', 'wait'] + holdfast_wait_flags }}"
holdfast_agent_wait: >-
  {{ holdfast_cli + ['agent', 'wait', holdfast_address] + holdfast_wait_flags }}
holdfast_spare: "{{ [] if holdfast_allow_outage | bool else ['--spare'] }}"
holdfast_ready: "{{ ['--ready'] if holdfast_wait_for_instances | bool else [] }}"

holdfast_is_upgrade: "{{ holdfast_step == 'upgrade' }}"
# A process reports its version without the package's epoch and revision.
holdfast_release: >-
  {{ holdfast_package_version | regex_replace('^[0-9]+:|-[^-]*$', '') | replace('~', '-') }}
holdfast_new_release: "{{ ['--release', holdfast_release] if holdfast_is_upgrade else [] }}"

# Exists while `reboot` has an agent drained, which tells that drain from an operator's.
holdfast_drain_marker: /var/lib/holdfast/drained-for-reboot
