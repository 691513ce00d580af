---
- name: See the node start
  block:
    - name: Wait until the node is healthy
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", status, --json, --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_look
      until: holdfast_look.stdout | holdfast_is_healthy(holdfast_member.id)
      retries: "{{ holdfast_retries }}"
      delay: 2
      changed_when: false
  rescue:
    - name: Say why it has not
      ansible.builtin.include_tasks: fail_with_journal.yml
      vars:
        holdfast_failure: The node did not become healthy
        holdfast_failed_unit: holdfast

- name: Clear the unfinished change
  ansible.builtin.file:
    path: "{{ holdfast_pending }}"
    state: absent
  when: holdfast_found.pending != ''
