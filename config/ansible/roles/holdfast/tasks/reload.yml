---
- name: Reload the node
  ansible.builtin.systemd_service:
    name: holdfast
    state: reloaded
    enabled: true
  # The status below names the reason.
  failed_when: false

# A node of an earlier version does not make systemctl wait.
- name: Give the signal time to act
  ansible.builtin.pause:
    seconds: 1

- name: Confirm the reload
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", status, --json, --config, "{{ holdfast_cluster.config }}"]
  delegate_to: localhost
  become: false
  register: holdfast_look
  until: holdfast_look.stdout | holdfast_has_reloaded(holdfast_member.id)
  retries: 3
  delay: 2
  changed_when: false
