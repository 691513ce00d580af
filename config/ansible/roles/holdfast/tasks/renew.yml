---
- name: Renew the node's certificate
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", pki, renew, --node, "{{ holdfast_id }}", --config, "{{ holdfast_cluster.config }}"]
  delegate_to: localhost
  become: false
  throttle: 1
  changed_when: true
