---
# The operator's context on the control machine. A new cluster's context gets this name.
holdfast_context: production
# The command line on the control machine.
holdfast_program: holdfast
# The .deb on the control machine.
holdfast_package: ""
# The name or IP address at which the other hosts and the control machine reach a host.
holdfast_address: "{{ holdfast_addresses[inventory_hostname] }}"
