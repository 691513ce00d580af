---
holdfast_etc: /etc/holdfast
# Names an unfinished reload or restart, so that the next run repeats it.
holdfast_pending: /etc/holdfast/pending

# Ansible deletes this directory when the run ends.
holdfast_unpacked: "{{ 'holdfast' | holdfast_temporary }}"
holdfast_program: "{{ holdfast_unpacked }}/usr/bin/holdfast"
holdfast_fleet_dir: "{{ holdfast_secrets | expanduser }}"

holdfast_cluster: "{{ holdfast_clusters[holdfast_name] }}"
holdfast_member: "{{ holdfast_cluster.nodes[inventory_hostname] }}"
holdfast_status: "{{ holdfast_statuses[holdfast_name] }}"
holdfast_running_clusters: "{{ holdfast_clusters | holdfast_clusters_of(ansible_play_hosts_all) }}"
holdfast_levels:
  - fleet:
      public: "{{ holdfast_public }}"
  - "{{ holdfast_settings }}"
  - "{{ holdfast_datacenter_settings }}"
  - "{{ holdfast_node_settings }}"
holdfast_merged: "{{ holdfast_levels | combine(recursive=true) }}"
holdfast_own_change: "{{ holdfast_change.kind if holdfast_change.id == holdfast_member.id else '' }}"
holdfast_keys: >-
  {{ holdfast_found
    | holdfast_key_needs(holdfast_merged | holdfast_key_files(holdfast_cluster, holdfast_files), holdfast_cluster, holdfast_status) }}
holdfast_units: "{{ holdfast_merged | holdfast_scanner_units(holdfast_scanners) }}"

# Each node that this run works on has the fact holdfast_is_done, which is false while a step is unfinished.
holdfast_nodes_in_run: >-
  {{ groups.holdfast | map('extract', hostvars) | selectattr('holdfast_is_done', 'defined') | map(attribute='inventory_hostname') }}
holdfast_unfinished: >-
  {{ holdfast_nodes_in_run | map('extract', hostvars) | rejectattr('holdfast_is_done') | map(attribute='inventory_hostname') }}

# Has the digest of a store's files and version, once they have been tried.
holdfast_store_mark: /etc/holdfast-logs/tried
