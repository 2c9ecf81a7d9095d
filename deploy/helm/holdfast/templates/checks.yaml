{{- /* Rejects the mistakes that values.schema.json cannot detect or explain. It renders nothing. */}}
{{- $name := include "holdfast.name" . }}
{{- $v := .Values }}
{{- $replicas := int $v.replicas }}

{{- if not $v.image.repository }}
  {{- fail "image.repository is empty, and there is no public image: push the image to your registry, and set image.repository to its address" }}
{{- end }}
{{- if regexMatch "[:@][^/]*$" $v.image.repository }}
  {{- fail "image.repository ends with a tag or a digest: move that to image.tag or image.digest" }}
{{- end }}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,45}$" $name) }}
  {{- fail (printf "%s cannot name Services and pods: choose a release name that starts with a letter, has no dots, and has at most 37 characters" $name) }}
{{- end }}
{{- if and (lt $replicas 3) (include "holdfast.createsCluster" .) }}
  {{- fail "fewer than three nodes survive no failure: set replicas to 3 or more, or set site.join for a standby" }}
{{- end }}
{{- if and $v.zones.enabled (not $v.zones.podLabel) (semverCompare "<1.35.0-0" .Capabilities.KubeVersion.Version) }}
  {{- fail (printf "Kubernetes %s does not label pods with their zone, as 1.35 does: set zones.podLabel, or zones.enabled=false; see docs/operating/kubernetes.md#zones" .Capabilities.KubeVersion.Version) }}
{{- end }}
{{- $password := "^[a-z]+://[^/]*:.*@|[?&](ssl)?password=" }}
{{- if regexMatch $password $v.database.sink }}
  {{- fail "database.sink contains a password, which everyone who can list pods could read: put it into a Secret, and set database.password.secretName" }}
{{- end }}
{{- if and (or $v.database.password.secretName $v.database.ca.secretName) (not (contains "://" $v.database.sink)) }}
  {{- fail "database has a password or a CA, but no server: set database.sink to a postgres:// or mysql:// URL" }}
{{- end }}
{{- $verifies := ternary "tls=true" "sslmode=verify-(full|ca)" (hasPrefix "mysql:" $v.database.sink) }}
{{- if and $v.database.ca.secretName (not (regexMatch (printf "[?&]%s(&|$)" $verifies) $v.database.sink)) }}
  {{- fail "database.ca is set, but the nodes would not verify the server: add sslmode=verify-full to database.sink, or tls=true for MySQL" }}
{{- end }}
{{- if regexMatch $password $v.relay.url }}
  {{- fail "relay.url contains a password, which everyone who can list pods could read: remove it, and let the receiver verify the signature; write any other @ as %40" }}
{{- end }}
{{- if and $v.relay.enabled (eq (empty $v.relay.url) (empty $v.relay.kafka.brokers)) }}
  {{- fail "the relay needs exactly one destination: set relay.url or relay.kafka.brokers" }}
{{- end }}
{{- if ne (empty $v.relay.kafka.sasl) (empty $v.relay.kafka.user) }}
  {{- fail "set relay.kafka.sasl and relay.kafka.user together" }}
{{- end }}
{{- if and $v.relay.enabled (hasPrefix "http:" $v.relay.url) (not (has "--allow-http" $v.relay.args)) }}
  {{- fail "relay.url would send user names unencrypted: use https, or add --allow-http to relay.args" }}
{{- end }}
{{- if and $v.networkPolicy.enabled $v.site.join (not $v.networkPolicy.otherSite) }}
  {{- fail "the network policy would block the nodes of site.join: set networkPolicy.otherSite at both sites" }}
{{- end }}
{{- if and $v.networkPolicy.enabled $v.monitoring.podMonitor.enabled (not $v.networkPolicy.monitoring) }}
  {{- fail "the network policy would block Prometheus: select its pods in networkPolicy.monitoring" }}
{{- end }}
{{- if and .Release.IsInstall $v.site.join (eq $v.site.name "main") (eq (int $v.site.generation) 1) }}
  {{- fail "site.join is set, but the site has the default name, so its nodes could become voters of the other site: set site.name" }}
{{- end }}
{{- if and $v.promotion.enabled (not $v.site.stopped) }}
  {{- fail "a promotion needs stopped nodes: set site.stopped=true first, or promotion.enabled=false if the promotion is complete" }}
{{- end }}
{{- if and $v.promotion.enabled (ge (int $v.promotion.ordinal) $replicas) }}
  {{- fail "no pod has that ordinal: set promotion.ordinal to less than replicas" }}
{{- end }}

{{- $owners := dict
  "node-id" "nodeIds" "config" "settings" "data-dir" "site.generation" "shards" "shards" "sink" "database.sink"
  "site" "site.name" "join" "site.join" "zone" "zones" "drain-timeout" "rollout.drainSeconds"
  "http" "service" "admin" "networkPolicy.admins" "peer" "site.domain"
  "advertise-http" "site.domain" "advertise-admin" "site.domain" "advertise-peer" "site.domain"
  "api-keys" "apiKeys" "tls-cert" "tls" "tls-key" "tls" "insecure" "tls"
  "peer-cert" "peers" "peer-key" "peers" "peer-ca" "peers" "join-token-file" "peers"
  "waiting-room" "waitingRoom" "checkout-url" "waitingRoom" }}
{{- range $setting, $owner := $owners }}
  {{- if hasKey $v.settings $setting }}
    {{- fail (printf "the chart manages settings.%s: remove it, and see %s in values.yaml" $setting $owner) }}
  {{- end }}
{{- end }}

{{- range $pod, $_ := $v.nodeIds }}
  {{- if not (regexMatch (printf "^%s-[0-9]+$" $name) $pod) }}
    {{- fail (printf "nodeIds.%s is not a pod of this release: use a name such as %s-0" $pod $name) }}
  {{- end }}
{{- end }}
{{- $ids := include "holdfast.nodeIds" . | splitList "," }}
{{- range $v.site.join }}
  {{- if has (regexFind "^[^.:]*" . | lower) $ids }}
    {{- fail (printf "%s in site.join has the ID of a node of this release: list only the other site, and give each site its own release name" .) }}
  {{- end }}
{{- end }}
{{- $taken := $v.removedNodes }}
{{- range $ordinal, $id := $ids }}
  {{- $pod := printf "%s-%d" $name $ordinal }}
  {{- if has $id $taken }}
    {{- fail (printf "the ID %s belongs to a removed node or to another pod: set nodeIds.%s to a new ID, and give that pod an empty volume" $id $pod) }}
  {{- end }}
  {{- $taken = append $taken $id }}
{{- end }}

{{- /* The rest compares with the installed release, which "helm template" cannot look up. */}}
{{- $history := include "holdfast.history" . | fromJson }}
{{- if lt (int $v.site.generation) (int $history.generation) }}
  {{- fail (printf "an earlier generation is a replaced cluster, which would sell the same stock again: restore site.generation to %d" (int $history.generation)) }}
{{- end }}
{{- range $ordinal, $id := $history.nodeIds }}
  {{- if and (ge $ordinal $replicas) (not (has $id $v.removedNodes)) }}
    {{- fail (printf "pod %s-%d may still have replicas: run 'holdfast cluster remove %s', and add that ID to removedNodes" $name $ordinal $id) }}
  {{- end }}
{{- end }}
{{- with include "holdfast.promotesTo" . }}
  {{- $ordinal := int $v.promotion.ordinal | toString }}
  {{- $earlier := get $history (print "promoted-" .) | default $ordinal }}
  {{- $claim := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%s" $name $earlier) }}
  {{- /* No new pod can mount a claim that is being deleted. */}}
  {{- if and (ne $earlier $ordinal) $claim (not $claim.metadata.deletionTimestamp) }}
    {{- fail (printf "another volume may already have generation %s, and two promoted volumes would sell the same stock twice: restore promotion.ordinal to %s, or discard that volume with 'kubectl delete pvc %s --wait=false'" . $earlier $claim.metadata.name) }}
  {{- end }}
  {{- if lookup "v1" "Pod" $.Release.Namespace (printf "%s-%s" $name $ordinal) }}
    {{- fail (printf "pod %s-%s may still write to its volume: apply site.stopped=true without promotion.enabled, and wait until the pods are gone" $name $ordinal) }}
  {{- end }}
{{- end }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $running := int .spec.replicas }}
  {{- $args := (first .spec.template.spec.containers).args }}
  {{- if not (has (printf "--site=%s" $v.site.name) $args) }}
    {{- fail "a node cannot change its site: restore site.name, which 'helm get values' shows" }}
  {{- end }}
  {{- if not (has (printf "--shards=%d" (int $v.shards)) $args) }}
    {{- fail "the number of shards is fixed: restore shards, which 'helm get values' shows" }}
  {{- end }}
  {{- if and $running (not $v.site.stopped) }}
    {{- if not (has (printf "--data-dir=%s" (include "holdfast.dataDir" $v.site.generation)) $args) }}
      {{- fail "running nodes would get another data directory: restore site.generation, or set site.stopped=true first" }}
    {{- end }}
    {{- if ne (eq $v.peers.authentication "token") (has "--join-token-file=/run/holdfast/peers/join.token" $args) }}
      {{- fail "nodes with a token and nodes with certificates reject each other: restore peers.authentication, or set site.stopped=true first" }}
    {{- end }}
    {{- /* A rolling update stops the last pod even while an earlier one is down. */}}
    {{- if eq $v.rollout.strategy "RollingUpdate" }}
      {{- range until (int (min $replicas $running)) }}
        {{- $pod := printf "%s-%d" $name . }}
        {{- $ready := false }}
        {{- range dig "status" "conditions" list (lookup "v1" "Pod" $.Release.Namespace $pod) }}
          {{- $ready = or $ready (and (eq .type "Ready") (eq .status "True")) }}
        {{- end }}
        {{- if not $ready }}
          {{- fail (printf "pod %s is not ready, so a rolling update could stop a second replica: wait for it, or set rollout.strategy=OnDelete and delete only the broken pods" $pod) }}
        {{- end }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
