---
- name: Try the store
  when: holdfast_verify | bool
  block:
    - name: Wait until the log store works
      ansible.builtin.command:
        argv: ["{{ holdfast_program }}", logs, status, --config, "{{ holdfast_cluster.config }}"]
      delegate_to: localhost
      become: false
      register: holdfast_look
      until: holdfast_look.stdout is search(holdfast_working)
      failed_when: holdfast_look.stdout is not search(holdfast_working)
      retries: "{{ holdfast_retries }}"
      delay: 2
      changed_when: false
      vars:
        holdfast_working: "(?m)^{{ holdfast_store_name | regex_escape }}( .*)?: working"

    - name: Wait until Prometheus reads the nodes
      ansible.builtin.uri:
        url: "http://127.0.0.1:9090/api/v1/query?query={{ holdfast_query | urlencode }}"
        use_proxy: false
      register: holdfast_look
      until: holdfast_look.json.data.result | default([]) | length > 0
      retries: "{{ holdfast_retries }}"
      delay: 2
      vars:
        holdfast_query: 'min(up{job="holdfast",cluster="{{ holdfast_datacenter }}"}) == 1'

- name: Try backup and alerts after a change
  when: holdfast_verify | bool and holdfast_found.pending != holdfast_digest
  block:
    - name: Take a backup
      ansible.builtin.systemd_service:
        name: holdfast-backup.service
        state: started

    - name: Count the alerts that have left so far
      ansible.builtin.uri:
        url: http://127.0.0.1:9093/metrics
        use_proxy: false
        return_content: true
      register: holdfast_before
      until: holdfast_before.status == 200
      retries: "{{ holdfast_retries }}"
      delay: 2

    # All alerts have one receiver, so any mail that leaves from now on proves the way.
    - name: Raise a test alert
      ansible.builtin.uri:
        url: http://127.0.0.1:9093/api/v2/alerts
        method: POST
        use_proxy: false
        body_format: json
        body:
          - labels: {alertname: HoldfastTest, cluster: "{{ holdfast_datacenter }}", run: "{{ now().isoformat() }}"}
            annotations: {summary: The playbook has checked that alerts reach you. There is nothing to do.}

    - name: Wait until its mail has left; see `journalctl -u prometheus-alertmanager`
      ansible.builtin.uri:
        url: http://127.0.0.1:9093/metrics
        use_proxy: false
        return_content: true
      register: holdfast_look
      until: holdfast_look.content | default('') | holdfast_alerts_sent > holdfast_before.content | holdfast_alerts_sent
      retries: "{{ holdfast_retries }}"
      delay: 2

- name: Note what has been tried
  ansible.builtin.copy:
    content: "{{ holdfast_digest }}"
    dest: "{{ holdfast_store_mark }}"
    mode: "0644"
