---
# Makes the fleet match the inventory. Manual: src/docs/ansible.md.
- name: Compare all nodes, and start those that do not run
  hosts: holdfast
  gather_facts: false
  any_errors_fatal: true
  roles:
    - holdfast

- name: Change running nodes, one at a time
  hosts: holdfast_in_turn
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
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
