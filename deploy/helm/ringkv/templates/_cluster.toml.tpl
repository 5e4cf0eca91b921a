{{/* The cluster begins with three nodes whatever replicaCount is, so that scaling changes no file and restarts no pod. */}}
{{- define "ringkv.clusterToml" -}}
{{- $name := include "ringkv.name" . -}}
{{- $host := ternary "[::]" .Values.bindAddress (eq .Values.bindAddress "::") -}}
{{- $inClusterTable := list "maxmemory_policy" "acl_pubsub_default" "redis_version" "move_rate" "read_repair_chance" -}}
{{- $agreed := list "replication_factor" "write_quorum" "read_quorum" "virtual_nodes" "request_timeout_ms" "max_clock_drift_ms" "sync_timeout_ms" "hint_ttl_ms" -}}
{{- range $key, $_ := .Values.settings -}}
{{- if has $key $agreed -}}
{{- fail (printf "settings.%s: the members have to agree on it, so change it with `kubectl exec %s-0 -- ringkv set %s=VALUE`" $key $name $key) -}}
{{- else if regexMatch "^(name|secret|requirepass|dir|in_memory|http|tls_.*|sentinel_.*)$" $key -}}
{{- fail (printf "settings.%s: the chart sets it; see the values auth, tls, sentinel and persistence" $key) -}}
{{- end -}}
{{- end -}}
[cluster]
name = "{{ $name }}"
{{- range $key, $value := .Values.settings }}
{{- if has $key $inClusterTable }}
{{ include "ringkv.setting" (list $key $value) }}
{{- end }}
{{- end }}

[server]
http = "{{ $host }}:8001"
{{- if .Values.sentinel.enabled }}
sentinel_port = 26379
sentinel_master_name = {{ toJson .Values.sentinel.masterName }}
{{- end }}
{{- if .Values.tls.enabled }}
tls_port = 6379
tls_replication = true
tls_auth_clients = "{{ ternary "yes" "no" .Values.tls.authClients }}"
tls_cert_file = "/etc/ringkv/tls/tls.crt"
tls_key_file = "/etc/ringkv/tls/tls.key"
tls_ca_cert_file = "/etc/ringkv/tls/ca.crt"
{{- end }}
{{- range $key, $value := .Values.settings }}
{{- if not (has $key $inClusterTable) }}
{{ include "ringkv.setting" (list $key $value) }}
{{- end }}
{{- end }}
{{- range until 3 }}

[[nodes]]
id = "{{ $name }}-{{ . }}"
addr = "{{ $host }}:6379"
announce = "{{ $name }}-{{ . }}.{{ include "ringkv.podDomain" $ }}:6379"
{{- end }}
{{- end -}}

{{/*
The line of a setting, from its key and its value. Every setting takes text, so this undoes what YAML has made of a value without
quotes: `off` is false, `8.0` is 8, `0770` is 504, and every number is a float. A string of JSON is one of TOML, too.
*/}}
{{- define "ringkv.setting" -}}
{{- $key := first . -}}
{{- $value := last . -}}
{{- $text := toJson $value -}}
{{- if kindIs "string" $value -}}
{{- $text = $value -}}
{{- else if kindIs "bool" $value -}}
{{- $text = ternary "yes" (dig $key "no" (dict "loglevel" "off" "save" "" "notify_keyspace_events" "")) $value -}}
{{- else if and (eq $key "redis_version") (not (contains "." $text)) -}}
{{- $text = printf "%s.0" $text -}}
{{- else if and (eq $key "unixsocketperm") (le (int64 $value) 0777) -}}
{{- $text = printf "%o" (int64 $value) -}}
{{- else if eq $text "9223372036854776000" -}}
{{- /* The largest integer, which often stands for no limit, is rounded up as a float. */ -}}
{{- $text = "9223372036854775807" -}}
{{- end -}}
{{ $key }} = {{ toJson $text }}
{{- end -}}
