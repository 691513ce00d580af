---
# Required: holdfast_package, and for each host holdfast_datacenter, holdfast_id, holdfast_power and holdfast_network.
# Set holdfast_host if other nodes do not reach a host by its name in the inventory.

# Directory on the controller for each cluster's authority and bundles. It also serves as HOLDFAST_FLEET.
holdfast_secrets: ~/fleet

# Settings of the node file. Later levels override earlier ones, key by key.
holdfast_settings: {}
holdfast_datacenter_settings: {}
holdfast_node_settings: {}
# Addresses at which senders reach this node.
holdfast_public: []

# Text files that the settings name, as NAME in /etc/holdfast: PATH on the controller. Ansible Vault may encrypt them.
holdfast_files: {}

# Scanners' units to start when the node file changes, such as holdfast-rspamd. Their programs must be installed.
holdfast_scanners: []

# File for `holdfast apply`. Empty: routes, pauses and mailbox lists are left alone.
holdfast_routes: ""
# Permits the removal of more than a fifth of the routes, or of a list.
holdfast_routes_force: false

# Options of `holdfast fleet set`: alone_after, take_over_after. Omitted ones are left alone.
holdfast_timers: {}
# Lets a datacenter take mail as soon as it has joined. Set it in the inventory or with --extra-vars.
holdfast_open: true

# Looks at a cluster, two seconds apart, before a wait fails.
holdfast_retries: 150
