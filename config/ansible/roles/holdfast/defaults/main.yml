---
# Required: holdfast_package, and for each host holdfast_datacenter, holdfast_id, holdfast_power and holdfast_network.
# Set holdfast_host if other nodes do not reach a host by its name in the inventory.

# The cluster's name and cell. Set both in the inventory for each further cluster of a datacenter.
holdfast_name: "{{ holdfast_datacenter }}"
holdfast_cell: 1
# Closes a further cell, and removes it once its mail has left. Set it in the inventory, for all of that cell.
holdfast_retired: false

# Directory on the controller for each cluster's authority and bundles. It also serves as HOLDFAST_FLEET.
holdfast_secrets: ~/fleet
# The directory of `init --domain` whose dns.zone and firewall.nft follow the inventory. Empty: they are yours to edit.
holdfast_home: ""
# A higher number replaces the keys of all machines.
holdfast_key_generation: 1

# Settings of the node file. Later levels override earlier ones, key by key.
holdfast_settings: {}
holdfast_datacenter_settings: {}
holdfast_node_settings: {}
# Addresses at which senders reach this node.
holdfast_public: []

# Text files that the settings name, as NAME in /etc/holdfast: PATH on the controller. Ansible Vault may encrypt them.
holdfast_files: {}

# Scanners' units to run, besides those whose sockets the settings name.
holdfast_scanners: []
# Packages for each node, besides those of its scanners and its firewall.
holdfast_packages: [logrotate]
# File of nftables rules for each node. Empty: the firewall is left alone.
holdfast_firewall: ""

# Starts empty nodes that wait for `holdfast restore`, and leaves out stores, fleet and checks.
holdfast_restore: false

# Ends the hold on the feature level once all nodes are upgraded and checked. False keeps the way back open.
holdfast_finish_upgrade: true

# Ends the run with `doctor`, `status --check` and a message through each node.
holdfast_verify: true
# Sends those messages, to the postmaster in the settings.
holdfast_test_mail: true
# The machine that tries each node's public ports. Empty: none does.
holdfast_connect_from: localhost

# Hosts in the group holdfast_stores need holdfast_datacenter, holdfast_superuser_keys, holdfast_backup_key and
# holdfast_alerts, which is an email_config of Alertmanager.
holdfast_store_name: "store-{{ holdfast_name | lower }}"
# The URL of an outside watcher, which gets a POST each minute while monitoring works. Give each store its own.
holdfast_heartbeat: ""
# An rclone remote for copies of the backups, and the rclone.conf on the controller that describes it.
holdfast_backup_remote: ""
holdfast_backup_rclone_conf: ""
# Further settings of logs.toml.
holdfast_store_settings: {}
# Further files for /etc/holdfast-logs, such as rclone.conf, as NAME: PATH on the controller.
holdfast_store_files: {}

# File for `holdfast apply`. Empty: routes, pauses and recipient lists are left alone.
holdfast_routes: ""
# Permits the removal of more than a fifth of the routes, or of a list.
holdfast_routes_force: false

# Options of `holdfast fleet set`: alone_after, take_over_after. Omitted ones are left alone.
holdfast_timers: {}
# Lets a datacenter take mail as soon as it has joined. Set it in the inventory or with --extra-vars.
holdfast_open: true

# Looks at a cluster, two seconds apart, before a wait fails.
holdfast_retries: 150
