---
- name: Work on the fleet from the controller
  delegate_to: localhost
  become: false
  run_once: true
  environment:
    HOLDFAST_FLEET: "{{ holdfast_fleet_dir }}"
  vars:
    holdfast_in_fleet: "{{ holdfast_statuses | dict2items | selectattr('value.fleet', 'defined') | map(attribute='key') }}"
    holdfast_asked: "{{ (holdfast_in_fleet + holdfast_running_clusters) | first }}"
    holdfast_config: "{{ holdfast_clusters[holdfast_asked].config }}"
    holdfast_fleet: "{{ holdfast_view.stdout | default('{}', true) | from_json }}"
  block:
    - name: Ask again, because nodes may have started
      ansible.builtin.import_tasks: statuses.yml

    - name: Refuse to found a second fleet
      ansible.builtin.assert:
        that: holdfast_in_fleet | length > 0 or holdfast_silent | length == 0
        fail_msg: "No answer from {{ holdfast_silent | join(' and ') }}, which may be in a fleet already"
        quiet: true
      vars:
        holdfast_silent: >-
          {{ holdfast_clusters.values() | selectattr('id') | map(attribute='name')
            | reject('in', holdfast_statuses | dict2items | selectattr('value.leader', 'defined') | map(attribute='key')) }}
      when: not ansible_check_mode

    - name: Refuse to found a fleet in a further cell
      ansible.builtin.assert:
        that: holdfast_in_fleet | length > 0 or holdfast_clusters[holdfast_asked].cell == 1
        fail_msg: No cluster of cell 1 is in this run, and only such a cluster can found the fleet
        quiet: true

    - name: Found the fleet
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", fleet, init, "{{ holdfast_asked }}", --config, "{{ holdfast_config }}"]
      when: holdfast_in_fleet | length == 0
      changed_when: true

    - name: Read the fleet's state
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", fleet, status, --json, --config, "{{ holdfast_config }}"]
      check_mode: false
      when: holdfast_in_fleet | length > 0 or not ansible_check_mode
      register: holdfast_view
      changed_when: false

    - name: Decide what the fleet needs
      ansible.builtin.set_fact:
        holdfast_steps: >-
          {{ holdfast_fleet | holdfast_fleet_steps(
            holdfast_running_clusters,
            holdfast_in_fleet or [holdfast_asked],
            holdfast_clusters,
            holdfast_timers
          ) }}

    - name: Apply the routes
      ansible.builtin.command:
        argv: >-
          {{ [holdfast_program, 'apply', holdfast_routes | expanduser, '--json', '--yes', '--config', holdfast_config]
            + (['--dry-run'] if ansible_check_mode else []) + (['--force'] if holdfast_routes_force | bool else []) }}
      check_mode: false
      when: holdfast_routes != '' and holdfast_view is not skipped
      register: holdfast_applied
      changed_when: holdfast_applied.rc == 0 and (holdfast_applied.stdout | from_json).lines | length > 0

    - name: Show the differences of the routes
      ansible.builtin.debug:
        msg: "{{ (holdfast_applied.stdout | from_json).lines | join('\n') }}"
      when: holdfast_applied is not skipped and (holdfast_applied.stdout | from_json).lines | length > 0

    - name: Report the fleet's drift
      ansible.builtin.debug:
        msg: "{{ holdfast_steps | map('join', ' ') }}"
      when: holdfast_steps | length > 0
      changed_when: true

    - name: Add, open and close clusters, and set the timers
      ansible.builtin.command:
        argv: "{{ [holdfast_program] + item + ['--config', holdfast_config] }}"
      loop: "{{ holdfast_steps }}"
      loop_control:
        label: "{{ item | join(' ') }}"
        break_when: holdfast_step is failed
      register: holdfast_step
      # A new datacenter's scanners may still be starting.
      until: holdfast_step is succeeded or item[1] != 'open'
      retries: "{{ holdfast_retries | int // 3 }}"
      delay: 6
      when: not ansible_check_mode
      changed_when: true

    - name: Remove retired cells that have no mail left
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", fleet, remove, --cell, "{{ item }}", --yes, --config, "{{ holdfast_config }}"]
      loop: "{{ holdfast_fleet | holdfast_retired_cells(holdfast_running_clusters, holdfast_clusters) }}"
      register: holdfast_removal
      changed_when: holdfast_removal.rc == 0
      failed_when: holdfast_removal.rc != 0 and 'still has' not in holdfast_removal.stderr
      when: not ansible_check_mode

    - name: Say what is left to do for retired cells
      ansible.builtin.debug:
        msg: "{{ item.stdout if item.rc == 0 else item.stderr ~ '. Run the playbook again later.' }}"
      loop: "{{ holdfast_removal.results | selectattr('rc', 'defined') }}"
      loop_control:
        label: cell {{ item.item }}

    - name: Read the fleet's problems
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", fleet, status, --json, --config, "{{ holdfast_config }}"]
      check_mode: false
      when: holdfast_view is not skipped
      register: holdfast_outcome
      changed_when: false

    - name: Show the fleet's problems
      ansible.builtin.debug:
        msg: "{{ (holdfast_outcome.stdout | from_json).problems }}"
      when: holdfast_outcome is not skipped and (holdfast_outcome.stdout | from_json).problems | length > 0
