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
    - name: Replace the DKIM key for the service's own mail
      when: holdfast_merged.authentication.domain | default('', true) != ''
      environment:
        HOLDFAST_FLEET: "{{ holdfast_fleet_dir }}"
      block:
        - name: List the DKIM keys
          ansible.builtin.command:
            argv: ["{{ holdfast_program }}", dkim, show, --json, --config, "{{ holdfast_cluster.config }}"]
          register: holdfast_dkim_before
          changed_when: false

        # The former wrapping key opens it, and while it waits no other is made.
        - name: Revoke a key that waits for its record
          ansible.builtin.command:
            argv: ["{{ holdfast_program }}", dkim, revoke, "{{ item }}", --config, "{{ holdfast_cluster.config }}"]
          loop: >-
            {{ (holdfast_dkim_before.stdout | from_json)['keys'] | selectattr('state', 'eq', 'pending') | map(attribute='selector') }}
          changed_when: true

        - name: Make a new DKIM key
          ansible.builtin.command:
            argv: ["{{ holdfast_program }}", dkim, new, --config, "{{ holdfast_cluster.config }}"]
          register: holdfast_dkim
          changed_when: true

    # A former node can no longer read it. The feature level may still be about to rise.
    - name: Replace the cluster's secret
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", pki, rotate-secret, --config, "{{ holdfast_cluster.config }}"]
      environment:
        HOLDFAST_FLEET: "{{ holdfast_fleet_dir }}"
      register: holdfast_secret
      until: "'need a version' not in holdfast_secret.stderr"
      retries: 15
      delay: 2
      changed_when: true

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
          - After a theft, have the former public certificates revoked, and their ACME account deactivated.
          - After a theft, replace the DKIM keys of your own domains, and have customers replace theirs.
          - The links in earlier digests no longer work; the next digests have new ones. If somebody forges bounces of
            forwarded mail with the former secret, run `holdfast pki rotate-secret --refuse-bounces`.
          {% if holdfast_dkim is not skipped %}
          {% set former = (holdfast_dkim_before.stdout | from_json)['keys'] | selectattr('state', 'in', ['active', 'retired']) %}
          - Publish the DKIM record below. After a theft, wait until `holdfast dkim show` says that DNS has it.
          {% for key in former %}
            Then run `holdfast dkim revoke {{ key.selector }}`.
          {% endfor %}
            Delete the record of each revoked key; the next run takes it out of dns.zone. Then make a backup,
            because restoring an earlier one undoes the revocation.
          {{ holdfast_dkim.stdout.split(': pending')[1].splitlines()[1] }}
          {% endif %}
