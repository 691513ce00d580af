---
# Reloads, restarts or upgrades one running node. A failure ends the run, so the other nodes stay as they are.
- name: Wait until a node may be stopped
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", upgrade, plan, --json, --config, "{{ holdfast_cluster.config }}"]
  delegate_to: localhost
  become: false
  register: holdfast_look
  until: holdfast_look.rc == 0
  retries: "{{ holdfast_retries }}"
  delay: 2
  changed_when: false
  # A node that is drained or impaired would wait for itself. Its drain checks the others.
  when: holdfast_plan.action != 'reload' and not holdfast_plan.is_drained and not holdfast_plan.is_unable

- name: Note the unfinished change
  ansible.builtin.copy:
    content: "{{ 'reload' if holdfast_plan.action == 'reload' else 'restart' }}"
    dest: "{{ holdfast_pending }}"
    mode: "0644"
  diff: false

- name: Change the node
  block:
    # The old version examines the node file during the drain, and may not know the new settings.
    - name: Drain before an upgrade
      ansible.builtin.import_tasks: drain.yml
      when: holdfast_plan.action == 'upgrade'

    # A leader from before the hold refuses it. By the last node's drain, the leader is a new one.
    - name: Keep the way back open
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", upgrade, hold, --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_held
      changed_when: holdfast_held.rc == 0
      failed_when: holdfast_held.rc != 0 and holdfast_held.stderr is not search('has no hold|unrecognized subcommand')
      when: holdfast_plan.action == 'upgrade'

    - name: Install Holdfast
      ansible.builtin.import_tasks: package.yml
      when: holdfast_found.version != holdfast_version.stdout

    - name: Write the node's files
      ansible.builtin.import_tasks: files.yml

    # This drain is refused if the node would not start with the new files.
    - name: Drain before a restart
      ansible.builtin.import_tasks: drain.yml
      when: holdfast_plan.action == 'restart'

    - name: Run the scanners
      ansible.builtin.import_tasks: scanners.yml

    - name: Apply the files to the running node
      ansible.builtin.import_tasks: reload.yml
      when: holdfast_plan.action == 'reload'

    - name: Restart the node
      ansible.builtin.systemd_service:
        name: holdfast
        state: restarted
        enabled: true
        no_block: true
      when: holdfast_plan.action != 'reload'

    - name: Wait until the node is back and has caught up
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", upgrade, plan, --json, --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_look
      until: holdfast_look.stdout | holdfast_is_back(holdfast_member.id)
      failed_when: not holdfast_look.stdout | holdfast_is_back(holdfast_member.id)
      retries: "{{ holdfast_retries }}"
      delay: 2
      changed_when: false
      when: holdfast_plan.action != 'reload'

  rescue:
    - name: Put the former node file back
      ansible.builtin.copy:
        content: "{{ holdfast_found.text }}"
        dest: "{{ holdfast_etc }}/node.toml"
        mode: "0644"
      when: holdfast_found.text != ''

    - name: Reload the former node file
      ansible.builtin.systemd_service:
        name: holdfast
        state: reloaded
      failed_when: false
      when: holdfast_plan.action == 'reload'

    - name: End the drain if the node still runs
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", node, resume, "{{ holdfast_id }}", --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_resumed
      changed_when: holdfast_resumed.rc == 0
      failed_when: false
      when: holdfast_plan.action != 'reload' and not holdfast_plan.is_drained

    - name: Stop the run
      ansible.builtin.fail:
        msg: "The {{ holdfast_plan.action }} of {{ inventory_hostname }} failed, as shown above. It has its former node file."

# The bundle's certificate has none of the successors that were signed in advance.
- name: Let the node renew itself again
  ansible.builtin.import_tasks: renew.yml
  when: holdfast_keys.needs_bundle and holdfast_merged.pki.self_renew | default(false)

- name: Clear the unfinished change
  ansible.builtin.file:
    path: "{{ holdfast_pending }}"
    state: absent
  diff: false
