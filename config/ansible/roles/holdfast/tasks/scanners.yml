---
# A restart needs a node that takes no mail.
- name: Start the scanners
  ansible.builtin.systemd_service:
    name: "{{ item }}"
    state: "{{ 'started' if holdfast_plan.action == 'reload' else 'restarted' }}"
  loop: "{{ holdfast_units }}"
