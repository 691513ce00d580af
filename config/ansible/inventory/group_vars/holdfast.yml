---
ansible_become: true

# Output of config/debian/build. Naming another package upgrades the fleet.
holdfast_package: ~/packages/holdfast.deb
holdfast_secrets: ~/fleet
holdfast_routes: "{{ inventory_dir }}/routes.toml"

# Sections and keys are those of config/reference.toml.
holdfast_settings:
  smtp:
    postmaster: ops@example.net
  fleet:
    region: us
    probe: true
    dns:
      names: [in.mx.example.net]
      key_file: tsig.key

holdfast_files:
  tsig.key: "{{ holdfast_secrets }}/tsig.key"

holdfast_timers:
  alone_after: 1m
  take_over_after: 2m
