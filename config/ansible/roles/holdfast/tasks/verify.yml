---
# A datacenter that is closed, or has a machine outside this run, cannot pass these checks.
- name: Try the nodes of each whole and open datacenter
  when:
    - holdfast_cluster.nodes | reject('in', ansible_play_hosts_all) | list | length == 0
    - holdfast_name in (holdfast_outcome.stdout | from_json).clusters | selectattr('state', 'eq', 'open') | map(attribute='name')
  vars:
    holdfast_smtp: "{{ holdfast_merged | holdfast_own_smtp_address(holdfast_member.host) }}"
    holdfast_postmaster: "{{ holdfast_merged.smtp.postmaster | default('', true) }}"
  block:
    - name: Connect to the node's public ports from outside
      holdfast_connect:
        addresses: "{{ holdfast_merged.fleet.public }}"
        ports: "{{ holdfast_merged | holdfast_public_ports }}"
      delegate_to: "{{ holdfast_connect_from or 'localhost' }}"
      become: false
      register: holdfast_connected
      when: holdfast_connect_from != '' and holdfast_merged.fleet.public | length > 0

    - name: Name the addresses that could not be tried
      ansible.builtin.debug:
        msg: "{{ holdfast_connect_from }} has no route to {{ holdfast_connected.untried | join(' and ') }}; try that yourself"
      when: holdfast_connected.untried | default([]) | length > 0

    # Certificates and virus signatures take a while to arrive.
    - name: Wait until `doctor` finds no fault
      ansible.builtin.command:
        argv: [/usr/bin/holdfast, doctor]
      register: holdfast_doctor
      until: holdfast_doctor.rc == 0
      retries: "{{ holdfast_retries | int // 3 }}"
      delay: 6
      changed_when: false

    - name: Show its warnings
      ansible.builtin.debug:
        msg: "{{ holdfast_doctor.stdout_lines | select('match', 'warning') }}"
      when: holdfast_doctor.stdout_lines | select('match', 'warning') | list | length > 0

    # One node may be left out of DNS on purpose.
    - name: Check that the public names lead to this cluster
      ansible.builtin.assert:
        that: holdfast_reports | reject('search', 'does not lead to this node') | list | length > 0
        fail_msg: A public name leads to none of the nodes of {{ holdfast_name }}. Publish the records that the warnings name.
        quiet: true
      vars:
        holdfast_reports: >-
          {{ holdfast_cluster.nodes | map('extract', hostvars, ['holdfast_doctor', 'stdout']) | map('default', '') }}

    # Status 2 only tells of a certificate that will soon expire.
    - name: Wait until the cluster reports no problem
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", status, --check, --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_look
      until: holdfast_look.rc in [0, 2]
      failed_when: holdfast_look.rc not in [0, 2]
      retries: "{{ holdfast_retries }}"
      delay: 2
      changed_when: false

    - name: Send a message through the node, to the postmaster
      holdfast_send:
        host: "{{ holdfast_smtp.host }}"
        port: "{{ holdfast_smtp.port }}"
        postmaster: "{{ holdfast_postmaster }}"
      register: holdfast_sent
      when: holdfast_test_mail | bool and holdfast_postmaster != '' and holdfast_smtp | length > 0

    - name: Wait until the postmaster's server has taken it
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", trace, "{{ holdfast_sent.id }}", --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_trace
      until: holdfast_trace.stdout is search('(?m)^(Handed off|Bounced) for 1 ')
      failed_when: holdfast_trace.stdout is not search('(?m)^Handed off for 1 ')
      retries: "{{ holdfast_retries }}"
      delay: 2
      changed_when: false
      when: holdfast_sent is not skipped
