---
# Handles nodes that serve nobody. They need no drain, and a new cluster forms only when all run.
- name: Take a moved node out of service
  when: holdfast_own_change == 'move'
  block:
    # It may no longer answer at its former address.
    - name: Drain the moved node
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", node, drain, "{{ holdfast_id }}", --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_drained
      changed_when: holdfast_drained.rc == 0
      failed_when: false

    - name: Stop the moved node
      ansible.builtin.systemd_service:
        name: holdfast
        state: stopped

    - name: Give the cluster its new address
      ansible.builtin.command:
        argv: >-
          {{ [holdfast_program, 'cluster', 'update', holdfast_id | string, '--config', holdfast_cluster.config]
            + holdfast_member | holdfast_address_options + holdfast_member | holdfast_label_options }}
      delegate_to: localhost
      become: false
      register: holdfast_look
      # The other nodes may still be electing a leader.
      until: holdfast_look.rc == 0
      retries: 10
      delay: 2
      changed_when: true

# The comparison has refused a machine on which that node has ever served.
- name: Clear what the former node's refused starts have left
  when: holdfast_own_change == 'add' and holdfast_found | holdfast_is_of_other_node(holdfast_text)
  block:
    - name: Stop the former node
      ansible.builtin.systemd_service:
        name: holdfast
        state: stopped

    - name: Move its files to a folder of their own
      ansible.builtin.shell:
        cmd: >-
          folder=$(mktemp -d former.XXXX) &&
          find . -mindepth 1 -maxdepth 1 ! -name 'former.*' ! -name lost+found -exec mv -t "$folder" {} +
        chdir: "{{ holdfast_merged.node.data_dir | default('/var/lib/holdfast') }}"
      changed_when: true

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
