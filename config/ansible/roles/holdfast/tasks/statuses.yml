---
- name: Ask each cluster for its status
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", status, --json, --config, "{{ holdfast_clusters[item].config }}"]
  loop: "{{ holdfast_clusters | list }}"
  check_mode: false
  when: holdfast_clusters[item].id != ''
  register: holdfast_answers
  changed_when: false
  failed_when: false

- name: Keep the answers
  ansible.builtin.set_fact:
    holdfast_statuses: "{{ holdfast_answers.results | holdfast_by_cluster }}"
