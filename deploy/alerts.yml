# The page "Monitor" of the book lists what to check for each alert.
groups:
  - name: rpcnet
    rules:
      - alert: RpcNetNoNodeReady
        expr: absent(rpc_ready{job=~"rpcnet.*"} == 1)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: No node is ready, or Prometheus reaches none

      - alert: RpcNetNodeDown
        expr: up{job=~"rpcnet.*"} == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Prometheus cannot scrape {{ $labels.instance }}

      - alert: RpcNetNodeFailed
        expr: max by (job) (increase(cluster_node_failures_total{job=~"rpcnet.*"}[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: A node of {{ $labels.job }} has crashed or become unreachable

      - alert: RpcNetMembersMissing
        expr: |
          cluster_members{job=~"rpcnet.*", state="alive"}
            < on (job) group_left count by (job) (cluster_members{state="alive"})
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.instance }} sees fewer nodes than Prometheus

      - alert: RpcNetQuorumLost
        expr: cluster_quorum_held{job=~"rpcnet.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Node {{ $labels.instance }} does not hold the quorum

      - alert: RpcNetGossipRejected
        expr: rate(gossip_decode_errors_total{job=~"rpcnet.*"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.instance }} cannot decrypt or decode gossip

      # Any client can call an unknown method, and all such calls fail. They have their own alert.
      - alert: RpcNetServerErrors
        expr: |
          sum by (job, rpc_method) (
            rate(rpc_server_call_duration_seconds_count{job=~"rpcnet.*", rpc_status_code!~"OK|APP_ERROR|CANCELLED"}[5m])
              unless rate(rpc_server_call_duration_seconds_count{rpc_method="_OTHER", rpc_status_code="UNIMPLEMENTED"}[5m])
          ) / sum by (job, rpc_method) (rate(rpc_server_call_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Over 5 % of the calls of {{ $labels.rpc_method }} fail at the servers

      - alert: RpcNetClientErrors
        expr: |
          sum by (job, rpc_method) (
            rate(rpc_client_call_duration_seconds_count{job=~"rpcnet.*", rpc_status_code!~"OK|APP_ERROR|CANCELLED"}[5m])
              unless rate(rpc_client_call_duration_seconds_count{rpc_method="_OTHER", rpc_status_code="UNIMPLEMENTED"}[5m])
          ) / sum by (job, rpc_method) (rate(rpc_client_call_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: Over 5 % of the calls of {{ $labels.rpc_method }} fail at the clients

      - alert: RpcNetUnknownMethods
        expr: |
          sum by (job) (rate(rpc_server_call_duration_seconds_count{job=~"rpcnet.*", rpc_method="_OTHER", rpc_status_code="UNIMPLEMENTED"}[5m])) > 0.1
            or sum by (job) (rate(rpc_client_call_duration_seconds_count{job=~"rpcnet.*", rpc_method="_OTHER", rpc_status_code="UNIMPLEMENTED"}[5m])) > 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Over 6 calls per minute in {{ $labels.job }} have an unknown method

      - alert: RpcNetHttpRejections
        expr: sum by (job, status) (rate(rpc_http_rejected_requests_total{job=~"rpcnet.*", status!="429"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: The HTTP ports of {{ $labels.job }} reject over 6 requests per minute with status {{ $labels.status }}

      # A method that is slow for most of the day is a long poll or the like.
      - alert: RpcNetSlowCalls
        expr: |
          histogram_quantile(0.99,
            sum by (job, rpc_method, le) (rate(rpc_server_call_duration_seconds_bucket{job=~"rpcnet.*"}[5m]))) > 5
            unless quantile_over_time(0.5, job_method:rpc_server_slow_calls:ratio_rate5m[1d]) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Over 1 % of the calls of {{ $labels.rpc_method }} take more than 5 s

      # A subscription usually ends at its deadline, so only methods whose streams usually complete count.
      - alert: RpcNetStreamsStuck
        expr: |
          sum by (job, rpc_method) (rate(rpc_server_stream_ends_total{job=~"rpcnet.*", end="deadline"}[5m]))
            / sum by (job, rpc_method) (rate(rpc_server_stream_ends_total[5m])) > 0.05
            and quantile_over_time(0.5, job_method:rpc_server_complete_streams:ratio_rate5m[1d]) > 0.95
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Over 5 % of the streams of {{ $labels.rpc_method }} reach their deadline, although they usually complete

      # The left side is also the signal for an autoscaler.
      - alert: RpcNetSaturated
        expr: avg by (job) (rate(rpc_server_saturated_seconds_total{job=~"rpcnet.*"}[2m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: Calls wait at the workers of {{ $labels.job }} for over half of the time

      - alert: RpcNetOverloaded
        expr: |
          rate(rpc_server_shed_calls_total{job=~"rpcnet.*"}[2m]) > 0
            or rate(rpc_http_rejected_requests_total{job=~"rpcnet.*", status="429"}[2m]) > 0
            or rate(calls_shed_total{job=~"rpcnet.*"}[2m]) > 0
            or rate(calls_held_back_total{job=~"rpcnet.*"}[2m]) > 0
            or rate(calls_budget_exhausted_total{job=~"rpcnet.*"}[2m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.instance }} rejects calls or retries because of overload

      - alert: RpcNetCircuitOpen
        expr: max by (job, worker) (circuit_state{job=~"rpcnet.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The circuit breaker for {{ $labels.worker }} does not close

      - alert: RpcNetStoreUnhealthy
        expr: rpc_store_healthy{job=~"rpcnet.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Node {{ $labels.instance }} cannot use its {{ $labels.store }} store, and rejects keyed calls

      - alert: RpcNetOpenRequestsOld
        # Each worker counts the whole store, so a sum would be too high.
        expr: max by (job, rpc_method) (rpc_open_requests_oldest_age_seconds{job=~"rpcnet.*"}) > 900
        labels: { severity: warning }
        annotations:
          summary: A request to {{ $labels.rpc_method }} has been open for {{ $value | humanizeDuration }}; `rpcnet why` names its step

      - alert: RpcNetRequestsNeedOperator
        expr: max by (job, rpc_method) (rpc_open_requests_needing_operator{job=~"rpcnet.*"}) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: The workers cannot finish {{ $value }} of the requests to {{ $labels.rpc_method }}; see `rpcnet requests list`

      - alert: RpcNetStoreAlmostFull
        # An idle store keeps expired records, which new calls replace.
        expr: >
          rpc_store_fill_ratio{job=~"rpcnet.*"} >= 0.95
          unless ignoring (limit) rpc_store_oldest_response_age_seconds > rpc_store_window_seconds + 10
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: The {{ $labels.store }} store of {{ $labels.instance }} needs a higher {{ $labels.limit }}; the log has the value

      - alert: RpcNetCertificateExpiring
        # The renewal is overdue in the last fifth of the lifetime, and at most for a week.
        expr: >
          rpc_certificate_expiry_timestamp_seconds{job=~"rpcnet.*"} - time() < 7 * 86400
          unless rpc_certificate_renewal_timestamp_seconds{job=~"rpcnet.*"} > time()
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The certificate {{ $labels.identity }} of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}

  # The alerts take the median of a day as the usual state of a method. Times without calls do not count.
  - name: rpcnet-usual
    rules:
      # Prometheus 3 writes the bound as `5.0`.
      - record: job_method:rpc_server_slow_calls:ratio_rate5m
        expr: |
          1 - sum by (job, rpc_method) (rate(rpc_server_call_duration_seconds_bucket{job=~"rpcnet.*", le=~"5|5.0"}[5m]))
            / (sum by (job, rpc_method) (rate(rpc_server_call_duration_seconds_bucket{le="+Inf"}[5m])) > 0)

      - record: job_method:rpc_server_complete_streams:ratio_rate5m
        expr: |
          sum by (job, rpc_method) (rate(rpc_server_stream_ends_total{job=~"rpcnet.*", end="complete"}[5m]))
            / (sum by (job, rpc_method) (rate(rpc_server_stream_ends_total[5m])) > 0)
