---
# Handles nodes that serve nobody. They need no drain, and a new cluster forms only when all run.
- name: Install Holdfast
  ansible.builtin.import_tasks: package.yml
  when: holdfast_found.version != holdfast_version.stdout

- name: Write the node's files
  ansible.builtin.import_tasks: files.yml

- name: Run the scanners
  ansible.builtin.import_tasks: scanners.yml

- name: Have an empty node defer all mail until the restore
  ansible.builtin.copy:
    content: ""
    dest: "{{ holdfast_merged.node.data_dir | default('/var/lib/holdfast') }}/await-restore"
    owner: holdfast
    mode: "0600"
  when: holdfast_restore | bool and not holdfast_found.has_data

- name: Start the node
  ansible.builtin.systemd_service:
    name: holdfast
    state: restarted
    enabled: true
    no_block: true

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
