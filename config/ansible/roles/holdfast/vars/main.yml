---
holdfast_etc: /etc/holdfast
# Names an unfinished reload or restart, so that the next run repeats it.
holdfast_pending: /etc/holdfast/pending

# Ansible deletes this directory when the run ends.
holdfast_unpacked: "{{ 'holdfast' | holdfast_temporary }}"
holdfast_program: "{{ holdfast_unpacked }}/usr/bin/holdfast"
holdfast_fleet_dir: "{{ holdfast_secrets | expanduser }}"

holdfast_cluster: "{{ holdfast_clusters[holdfast_datacenter] }}"
holdfast_member: "{{ holdfast_cluster.nodes[inventory_hostname] }}"
holdfast_status: "{{ holdfast_statuses[holdfast_datacenter] }}"
holdfast_running_datacenters: "{{ ansible_play_hosts_all | map('extract', hostvars, 'holdfast_datacenter') | unique }}"
holdfast_levels:
  - fleet:
      public: "{{ holdfast_public }}"
  - "{{ holdfast_settings }}"
  - "{{ holdfast_datacenter_settings }}"
  - "{{ holdfast_node_settings }}"
holdfast_merged: "{{ holdfast_levels | combine(recursive=true) }}"
holdfast_units: "{{ holdfast_merged | holdfast_scanner_units(holdfast_scanners) }}"

# Has the digest of a store's files and version, once they have been tried.
holdfast_store_mark: /etc/holdfast-logs/tried
