---
- name: Wait until the node uses only its newest keys
  ansible.builtin.command:
    argv: ["{{ holdfast_program }}", status, --json, --config, "{{ holdfast_cluster.config }}"]
  delegate_to: localhost
  become: false
  register: holdfast_look
  until:
    - holdfast_look.stdout | holdfast_is_healthy(holdfast_member.id)
    - holdfast_look.stdout | from_json | holdfast_earlier_keys_in_use(holdfast_member.id) == []
  retries: "{{ holdfast_retries }}"
  delay: 2
  changed_when: false

- name: End the rotation
  delegate_to: localhost
  become: false
  run_once: true
  block:
    # Only now is it stored under the new wrapping key.
    - name: Make a DKIM key for the service's own mail
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", dkim, new, --config, "{{ holdfast_cluster.config }}"]
      environment:
        HOLDFAST_FLEET: "{{ holdfast_fleet_dir }}"
      register: holdfast_dkim
      changed_when: true
      when: holdfast_merged.authentication.domain | default('', true) != ''

    - name: Note the generation
      ansible.builtin.copy:
        content: "{{ holdfast_key_generation }}"
        dest: "{{ holdfast_fleet_dir }}/generation"
        mode: "0644"

    - name: Say what is left to do after the rotation
      ansible.builtin.debug:
        msg: |
          All machines have the keys of generation {{ holdfast_key_generation }}. Now:
          - Put ca.key, dkim-wrap.key and backup.key into the safe, and keep the earlier copies for older backups.
          - Give other operators their new files from pki/, with ca.crt.
          - Replace the keys and passwords in your own holdfast_files.
          - After a theft, have the former public certificates revoked, and have customers replace their DKIM keys.
          {% if holdfast_dkim is not skipped %}
          - Publish this DKIM key. After a theft, then run `holdfast dkim revoke` for the former one.
          {{ holdfast_dkim.stdout | indent(2, true) }}
          {% endif %}
