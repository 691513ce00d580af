---
# Makes the fleet match the inventory. Manual: README.md, and docs/setup.md.
- name: Compare all nodes, and start those that do not run
  hosts: holdfast
  gather_facts: false
  any_errors_fatal: true
  roles:
    - holdfast

# This pattern, unlike the group's name, gives no warning in an inventory without stores.
- name: Set up the stores, which must be upgraded before the nodes
  hosts: holdfast*:!holdfast
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Set up log store, backups and monitoring
      ansible.builtin.include_role:
        name: holdfast
        tasks_from: store
      when: "'holdfast_stores' in group_names and not holdfast_restore | default(false) | bool"

- name: Change running nodes, one at a time
  hosts: holdfast_in_turn
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Note that the node has work left
      ansible.builtin.set_fact:
        holdfast_is_done: false

    - name: Take this node's turn
      ansible.builtin.include_role:
        name: holdfast
        tasks_from: turn
      when: holdfast_plan.action in ['reload', 'restart', 'upgrade'] and not ansible_check_mode

- name: Join the fleet, and apply its settings
  hosts: holdfast
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Work on the fleet
      ansible.builtin.import_role:
        name: holdfast
        tasks_from: fleet
      when: not holdfast_restore | bool

    - name: Prove that the nodes work
      ansible.builtin.include_role:
        name: holdfast
        tasks_from: verify
      when: holdfast_verify | bool and not holdfast_restore | bool and not ansible_check_mode

    - name: Let an upgrade's new features begin
      ansible.builtin.include_role:
        name: holdfast
        tasks_from: finish_upgrade
      when: holdfast_finish_upgrade | bool and not holdfast_restore | bool and not ansible_check_mode

    - name: Finish a rotation of the keys
      ansible.builtin.include_role:
        name: holdfast
        tasks_from: finish_rotation
      when:
        - not holdfast_restore | bool and not ansible_check_mode and ansible_limit is not defined
        - (holdfast_fleet_dir ~ '/generation') | holdfast_is_behind(holdfast_key_generation)

    - name: Put the current DKIM records into dns.zone
      ansible.builtin.include_role:
        name: holdfast
        tasks_from: derive
      vars:
        holdfast_asks_for_dkim: true
      when: not holdfast_restore | bool

    - name: Note that the node is done
      ansible.builtin.set_fact:
        holdfast_is_done: true

- name: Prove that the stores work
  hosts: holdfast*:!holdfast
  gather_facts: false
  tasks:
    - name: Try log store, backup and alerts
      ansible.builtin.include_role:
        name: holdfast
        tasks_from: verify_store
      when: "'holdfast_stores' in group_names and not holdfast_restore | default(false) | bool and not ansible_check_mode"
