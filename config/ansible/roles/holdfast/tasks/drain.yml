---
- name: Drain the node
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", node, drain, "{{ holdfast_id }}", --config, "{{ holdfast_cluster.config }}"]
  delegate_to: localhost
  become: false
  changed_when: true
