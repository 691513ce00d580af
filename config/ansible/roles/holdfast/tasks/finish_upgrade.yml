---
- name: End the hold on the feature level
  delegate_to: localhost
  become: false
  run_once: true
  vars:
    holdfast_upgrade: "{{ holdfast_look.stdout | default('{}', true) | from_json }}"
  block:
    - name: Ask whether the upgrade is complete
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", upgrade, plan, --json, --config, "{{ holdfast_cluster.config }}"]
      register: holdfast_look
      changed_when: false
      failed_when: false

    - name: Finish it
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", upgrade, finish, --config, "{{ holdfast_cluster.config }}"]
      when:
        - holdfast_upgrade.level_held | default(false)
        - holdfast_upgrade.remaining + holdfast_upgrade.remaining_clusters == []
      changed_when: true
