---
# Seconds for which a host or a process may be away, and for which the masters may lack a spare.
holdfast_timeout: 600
# Whether an agent counts as back only when its volumes are available and its instances healthy.
holdfast_wait_for_instances: true
# Whether to stop a master although the cluster cannot lose one, as with a single master.
holdfast_allow_outage: false
# Whether `upgrade` ends with `holdfast upgrade finish`, after which no master can go back.
holdfast_finish: false
