---
galaxy_info:
  role_name: holdfast
  namespace: holdfast
  author: Holdfast
  description: Installs, configures and upgrades a fleet of Holdfast mail relays
  license: Apache-2.0
  min_ansible_version: "2.19"
  platforms:
    - name: Debian
      versions: [all]
dependencies: []
