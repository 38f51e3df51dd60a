openapi: 3.1.0
info:
  title: ClusterKit node API
  version: "1"
  description: >
    What a node knows of its cluster, by GET and HEAD, and operations on the cluster, by POST. Parameters and fields
    that an endpoint does not take are refused. An operation may be asked of any node; its answer is
    {"version": N}, the topology version that this node has applied since, and it may be asked again when its
    outcome is unknown. Nodes join through gossip and the leader's checks, never through here. Operations need the
    cluster's token, Authorization: Bearer TOKEN, or that of the node, which lies in operator-token of its DataDir. A cluster may ask for the token for reads too, but for /health, /ready, /openapi.yaml and /ui.
security: [{}, {token: []}]
paths:
  /:
    get:
      summary: The list of endpoints; a browser is sent to /ui
      responses:
        "200": {description: Endpoints, content: {application/json: {}}}
        "302": {description: To the dashboard, for Accept text/html}
  /cluster:
    get:
      summary: The whole map, with a strong ETag that changes with every committed change
      parameters:
        - {name: version, in: query, schema: {type: integer}, description: Answer once the map is newer than this}
        - {name: wait, in: query, schema: {type: string}, description: "How long to wait for that, up to 60s; then 304"}
        - {name: If-None-Match, in: header, schema: {type: string}, description: "Tags, weak ones too, or *"}
      responses:
        "200":
          description: The map
          headers: {ETag: {schema: {type: string}, description: '"<cluster id>-<version>"'}}
          content: {application/json: {schema: {$ref: "#/components/schemas/Document"}}}
        "304": {description: Nothing has changed}
        "503": {$ref: "#/components/responses/Error"}
  /partitions:
    get:
      summary: All partitions in the order of their index
      parameters: [{$ref: "#/components/parameters/offset"}, {$ref: "#/components/parameters/limit"}]
      responses:
        "200":
          description: Partitions; count is that of all of them
          content:
            application/json:
              schema:
                type: object
                required: [partitions, count, version]
                properties:
                  partitions: {type: array, items: {$ref: "#/components/schemas/PartitionDetail"}}
                  count: {type: integer}
                  version: {type: integer}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /partitions/stats:
    get:
      summary: How many partitions are in which state, and how evenly they lie
      responses:
        "200":
          description: Counts
          content:
            application/json:
              schema:
                type: object
                required: [count, replication_factor, version, states, moves, nodes, primaries, replicas]
                properties:
                  count: {type: integer}
                  replication_factor: {type: integer}
                  version: {type: integer}
                  moves: {type: integer}
                  states: {type: object, additionalProperties: {type: integer}}
                  nodes: {type: object, additionalProperties: {$ref: "#/components/schemas/Load"}}
                  primaries: {$ref: "#/components/schemas/Spread"}
                  replicas: {$ref: "#/components/schemas/Spread"}
        "503": {$ref: "#/components/responses/Error"}
  /partitions/key:
    get:
      summary: Who has a key
      parameters:
        - {name: key, in: query, required: true, schema: {type: string, maxLength: 4096}}
      responses:
        "200":
          description: The key's partition, its primary (null while it is offline) and the other in-sync replicas
          content:
            application/json:
              schema:
                type: object
                required: [key, partition, epoch, primary, replicas]
                properties:
                  key: {type: string}
                  partition: {$ref: "#/components/schemas/PartitionDetail"}
                  epoch: {type: integer}
                  primary: {anyOf: [{$ref: "#/components/schemas/Node"}, {type: "null"}]}
                  replicas: {type: array, items: {$ref: "#/components/schemas/Node"}}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /nodes:
    get:
      summary: All nodes in the order of their ids, with addresses, load and part in Raft
      parameters: [{$ref: "#/components/parameters/offset"}, {$ref: "#/components/parameters/limit"}]
      responses:
        "200":
          description: Nodes; count is that of all of them
          content:
            application/json:
              schema:
                type: object
                required: [nodes, count, version]
                properties:
                  nodes: {type: array, items: {$ref: "#/components/schemas/NodeDetail"}}
                  count: {type: integer}
                  version: {type: integer}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /nodes/{id}:
    get:
      summary: One node as operators see it: intent, weight, announced restart, flapping, load
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {description: The answer, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /nodes/{id}/drain:
    get:
      summary: How far a drain has come: primaries_left, replicas_left, done
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {description: The answer, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Move every role and replica to other nodes, roles first
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/safe-to-stop:
    get:
      summary: Whether every partition and the Raft quorum survive when the node stops now, and what speaks against it
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {description: The answer, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /nodes/{id}/cordon:
    post:
      security: [{token: []}]
      summary: Keep what the node has and give it nothing new
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/uncordon:
    post:
      security: [{token: []}]
      summary: Make it a node like any other again
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/undrain:
    post:
      security: [{token: []}]
      summary: The same as uncordon
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/leave:
    post:
      security: [{token: []}]
      summary: Drain the node, remove its record, and end its process
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/remove:
    post:
      security: [{token: []}]
      summary: Remove the record of a node that is down; with force its replicas too
      parameters: [{$ref: "#/components/parameters/id"}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {force: {type: boolean}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/restart-intent:
    post:
      security: [{token: []}]
      summary: Announce a restart, if the cluster can spare the node beside those that are away; 409 is wait. It leads nothing then, and keeps its replicas for the ttl
      parameters: [{$ref: "#/components/parameters/id"}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {ttl: {type: string, description: "such as 2m; 0s calls it off"}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/weight:
    post:
      security: [{token: []}]
      summary: Set the share of replicas and primaries; 0 gives it back to the node
      parameters: [{$ref: "#/components/parameters/id"}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {weight: {type: integer}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /settings:
    get:
      summary: The cluster's settings, whichever node leads
      responses:
        "200": {description: The answer, content: {application/json: {schema: {$ref: "#/components/schemas/Settings"}}}}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Change the settings that are named
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/Settings"}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /partitions/{id}/move:
    post:
      security: [{token: []}]
      summary: Begin a move; an in-sync target takes the primary role over without a copy
      parameters: [{$ref: "#/components/parameters/id"}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {from: {type: string, description: "the primary when left out"}, to: {type: string}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /partitions/{id}/reset:
    post:
      security: [{token: []}]
      summary: Let a replica in error copy again
      parameters: [{$ref: "#/components/parameters/id"}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {node: {type: string}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /partitions/split:
    post:
      security: [{token: []}]
      summary: Make two of each partition, where it is; count is twice their present number. 409 says what is in the way, and nothing has changed
      requestBody: {content: {application/json: {schema: {type: object, required: [count], properties: {count: {type: integer}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /partitions/promote:
    post:
      security: [{token: []}]
      summary: Have a node serve offline partitions with the copies that it has; what only others knew is lost. Without partitions, all of which it has one
      requestBody: {content: {application/json: {schema: {type: object, properties: {node: {type: string}, partitions: {type: array, items: {type: string}}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /rebalance:
    get:
      summary: The pause, the newest rebalance, moves under way and replicas in error
      responses:
        "200": {description: The answer, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Make the leader plan now
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "503": {$ref: "#/components/responses/Error"}
  /rebalance/pause:
    post:
      security: [{token: []}]
      summary: Stop healing and balancing; failover goes on
      requestBody: {content: {application/json: {schema: {type: object, properties: {ttl: {type: string, description: "no end when left out"}, reason: {type: string}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /rebalance/resume:
    post:
      security: [{token: []}]
      summary: End a pause, that of a mass failure included
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /rebalance/plan:
    post:
      security: [{token: []}]
      summary: A dry run of nodes that join, leave or weigh more, or of another replication factor; nothing changes
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                add: {type: array, items: {type: object, properties: {id: {type: string}, zone: {type: string}, weight: {type: integer}}}}
                remove: {type: array, items: {type: string}}
                weights: {type: object, additionalProperties: {type: integer}}
                replication_factor: {type: integer}
      responses:
        "200": {description: "Moves, copies, loads before and after, violations", content: {application/json: {}}}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /data:
    get:
      summary: The keys of the replicated metadata, or with key the value under it, with an ETag
      parameters: [{name: key, in: query, schema: {type: string, maxLength: 256}}]
      responses:
        "200": {description: Keys as JSON or one value, content: {application/json: {}, application/octet-stream: {}}}
        "304": {description: The value has not changed}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Set a key; the body is the value, at most 1 MiB
      parameters: [{name: key, in: query, required: true, schema: {type: string, maxLength: 256}}]
      requestBody: {content: {application/octet-stream: {}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "413": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /data/delete:
    post:
      security: [{token: []}]
      summary: Delete a key; one that is not there is no error
      parameters: [{name: key, in: query, required: true, schema: {type: string, maxLength: 256}}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /consensus/leader:
    get:
      summary: The Raft leader
      responses:
        "200":
          description: The leader
          content:
            application/json:
              schema:
                type: object
                required: [leader_id, leader_ip, leader_raft_addr, term]
                properties:
                  leader_id: {type: string}
                  leader_ip: {type: string}
                  leader_raft_addr: {type: string}
                  term: {type: integer}
        "503": {$ref: "#/components/responses/Error"}
  /consensus/stats:
    get:
      summary: What this node knows of Raft
      responses:
        "200": {description: "State, term, indexes, voters and non-voters, where this process gossips, and the cluster that its DataDir belongs to", content: {application/json: {}}}
  /streams:
    post:
      security: [{token: []}]
      summary: Makes the connection a stream for a protocol of the application's own; a client's certificate will do
      parameters: [{name: Upgrade, in: header, required: true, schema: {const: clusterkit-stream}}]
      responses:
        "101": {description: The stream; see internal/streams for what is said first}
        "400": {$ref: "#/components/responses/Error"}
        "501": {$ref: "#/components/responses/Error"}
  /archive/export:
    post:
      security: [{token: []}]
      summary: A piece of what the application keeps with its nodes, for a backup
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {from: {type: string, description: next of the piece before; the first has none}}}
      responses:
        "200": {description: The piece; without next it is the last, content: {application/json: {schema: {$ref: "#/components/schemas/Piece"}}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "501": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /archive:
    post:
      security: [{token: []}]
      summary: Puts a piece back, into this cluster or another one
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Piece"}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "501": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /entrance:
    get:
      summary: What a node needs to know to join by this one
      description: With certificates it is told to who shows a node's, at HTTPAddr, which takes TLS whatever TLS.HTTP is; never for a token.
      responses:
        "200":
          description: The cluster, what it was founded with, and where its members gossip
          content:
            application/json:
              schema:
                type: object
                required: [node_id, cluster_id, gossip_addrs]
                properties:
                  node_id: {type: string}
                  cluster_id: {type: string, description: Empty when the node belongs to none}
                  gossip_addrs: {type: array, items: {type: string}}
                  config: {type: object}
                  hash: {type: string}
        "403": {$ref: "#/components/responses/Error"}
  /health:
    get:
      summary: "Liveness: 200 as long as the process serves"
      responses:
        "200": {description: It does, content: {application/json: {}}}
  /health/detailed:
    get:
      summary: Uptime, members, partitions, consensus, hooks, checks and build
      responses:
        "200": {description: Details, content: {application/json: {}}}
  /ready:
    get:
      summary: "Readiness: member of the cluster, a leader is known, all replicas here are in-sync"
      responses:
        "200": {description: All checks hold, content: {application/json: {schema: {$ref: "#/components/schemas/Ready"}}}}
        "503": {description: A check does not hold, content: {application/json: {schema: {$ref: "#/components/schemas/Ready"}}}}
  /events:
    get:
      summary: Server-sent events, one per topology version
      description: >
        An event "topology" has the version as its id, and leads from the version before it on the same stream to the
        newest: a slow client misses steps, never the last state. The first is a snapshot, unless the client names, by
        Last-Event-ID or from, a version that is current or still remembered. If it is not, or the node itself is behind it, an
        event "compacted", {"from","version"}, comes before the snapshot: the steps are not to be had. An event "leader" names
        the Raft leader. A comment comes every 5 seconds.
      parameters:
        - {name: from, in: query, schema: {type: integer, minimum: 0}}
        - {name: Last-Event-ID, in: header, schema: {type: integer, minimum: 0}}
      responses:
        "200":
          description: The stream. The schema is that of the data of a topology event.
          content: {text/event-stream: {schema: {$ref: "#/components/schemas/TopologyEvent"}}}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /timeline:
    get:
      summary: What has happened, the newest first, and why, as far as this node remembers
      description: About a thousand versions of a small cluster, none from before the node's last start. ETag changes with every committed change.
      responses:
        "200":
          description: Changes, by the clock of the node
          content:
            application/json:
              schema:
                type: object
                required: [node, changes]
                properties:
                  node: {type: string}
                  since: {type: string, format: date-time}
                  changes:
                    type: array
                    items:
                      type: object
                      required: [at, version, what, partitions]
                      properties:
                        at: {type: string, format: date-time}
                        version: {type: integer}
                        what: {type: string}
                        why: {type: string}
                        paths: {type: string, description: "Between which nodes, and how often"}
                        severity: {enum: [good, bad]}
                        partitions: {type: integer, description: How many it is about; 0 when it is about a node}
        "503": {$ref: "#/components/responses/Error"}
  /metrics:
    get:
      summary: Metrics in the Prometheus text format, all named clusterkit_*
      responses:
        "200": {description: Metrics, content: {text/plain: {}}}
  /debug/pprof/{profile}:
    get:
      summary: A profile of the Go runtime, for go tool pprof; served only where Options.Profiling says so, and needs the token
      security: [{token: []}]
      parameters:
        - {name: profile, in: path, required: true, schema: {enum: [profile, trace, heap, allocs, goroutine, block, mutex, threadcreate]}}
        - {name: seconds, in: query, schema: {type: integer, minimum: 0, maximum: 60, default: 30}, description: Of profile and trace}
        - {name: debug, in: query, schema: {type: integer, minimum: 0, maximum: 2}, description: As text}
      responses:
        "200": {description: The profile, content: {application/octet-stream: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
  /openapi.yaml:
    get:
      summary: This description
      responses:
        "200": {description: OpenAPI 3.1, content: {application/yaml: {}}}
  /ui:
    get:
      summary: The dashboard
      responses:
        "200": {description: A page, content: {text/html: {}}}
components:
  securitySchemes:
    token: {type: http, scheme: bearer, description: Options.AuthToken of the nodes}
  parameters:
    id: {name: id, in: path, required: true, schema: {type: string}}
    offset: {name: offset, in: query, schema: {type: integer, minimum: 0, default: 0}}
    limit: {name: limit, in: query, schema: {type: integer, minimum: 0}, description: Default all}
  responses:
    Done:
      description: Committed, and applied on this node
      content: {application/json: {schema: {type: object, properties: {version: {type: integer}}}}}
    Error:
      description: What was wrong and what to do
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
  schemas:
    Piece:
      type: object
      required: [store]
      properties:
        store: {type: string, description: Whose the data is; empty if the application keeps nothing}
        data: {description: That store's own matter}
        next: {type: string, description: Where the next piece begins}
    Settings:
      type: object
      properties:
        heal_after_seconds: {type: number, description: "How long a node may be away before its replicas go to others; negative: for ever"}
        copy_timeout_seconds: {type: number, description: How long the copy of one partition may take}
        node_copies: {type: integer, description: Copies that a node may receive, and serve, at a time}
        cluster_copies: {type: integer, description: Percentage of the partitions that may be copying at a time}
        max_voters: {type: integer, description: Most nodes that vote in Raft; odd}
        replication_factor: {type: integer, description: "How many replicas each partition should have, 1 to 16"}
    Error:
      type: object
      required: [error]
      properties:
        error:
          type: object
          required: [code, message]
          properties:
            code:
              enum: [conflict, unknown, unauthorized, forbidden, unsupported_media_type, misdirected, not_implemented, not_ready, no_leader, missing_parameter, invalid_parameter, bad_request, not_found, method_not_allowed,
                     body_too_large, uri_too_long, headers_too_large, too_many_streams, internal]
            message: {type: string}
    Node:
      type: object
      required: [id, name, ip, status, services, zone, weight]
      properties:
        id: {type: string}
        name: {type: string}
        ip: {type: string, description: "host:port of the HTTP address"}
        status: {enum: [active, down, unknown]}
        services: {type: object, additionalProperties: {type: string}}
        zone: {type: string}
        weight: {type: integer, minimum: 1}
    NodeRecord:
      allOf:
        - {$ref: "#/components/schemas/Node"}
        - type: object
          required: [uuid, incarnation, raft_addr, gossip_addr]
          properties:
            uuid: {type: string}
            incarnation: {type: integer}
            raft_addr: {type: string}
            gossip_addr: {type: string}
            down_reason: {enum: [crash, silence, stopped, restarted]}
    NodeDetail:
      allOf:
        - {$ref: "#/components/schemas/NodeRecord"}
        - {$ref: "#/components/schemas/Load"}
        - type: object
          required: [leader]
          properties:
            leader: {type: boolean}
            suffrage: {enum: [voter, nonvoter]}
            marks:
              type: array
              description: Why a node that is well gets nothing new, or loses what it has; absent when nothing is so
              items: {enum: [cordoned, drained, leaves, may restart, flaps, unreached]}
    Load:
      type: object
      required: [primaries, replicas, learners]
      properties:
        primaries: {type: integer}
        replicas: {type: integer, description: In-sync ones, the primaries included}
        learners: {type: integer}
    Spread:
      type: object
      description: Over the active nodes that are neither cordoned nor drained
      required: [min, max, avg, imbalance]
      properties:
        min: {type: integer}
        max: {type: integer}
        avg: {type: number}
        imbalance: {type: number, description: Largest load over its fair share by weight; 1 is even}
    Partition:
      type: object
      required: [id, primary_node, replica_nodes, epoch, state]
      properties:
        id: {type: string}
        primary_node: {type: string, description: Empty while there is none}
        replica_nodes: {type: array, items: {type: string}, description: In-sync ones without the primary}
        learner_nodes: {type: array, items: {type: string}}
        epoch: {type: integer}
        state: {enum: [healthy, degraded, moving, offline, unplaced, unknown]}
    PartitionDetail:
      allOf:
        - {$ref: "#/components/schemas/Partition"}
        - type: object
          required: [replicas, version]
          properties:
            replicas:
              type: array
              items:
                type: object
                required: [node, state]
                properties:
                  node: {type: string}
                  state: {enum: [learner, in_sync, leaving, error]}
            version: {type: integer}
            move:
              type: object
              properties:
                from: {type: string}
                to: {type: string}
                role: {type: boolean}
                stage: {enum: [prepare, revoke, settle]}
                reason: {enum: [heal, balance, drain, manual]}
    Ready:
      type: object
      required: [ready, node_id, checks]
      properties:
        ready: {type: boolean}
        node_id: {type: string}
        checks:
          type: array
          items:
            type: object
            required: [name, ok]
            properties:
              name: {type: string}
              ok: {type: boolean}
              detail: {type: string}
    TopologyEvent:
      type: object
      required: [version, snapshot, cluster, nodes, partitions]
      properties:
        version: {type: integer}
        snapshot: {type: boolean}
        since: {type: integer}
        cluster:
          type: object
          properties:
            id: {type: string}
            name: {type: string}
            partition_count: {type: integer}
            replication_factor: {type: integer}
        nodes: {type: array, items: {$ref: "#/components/schemas/NodeRecord"}}
        removed_nodes: {type: array, items: {type: string}}
        partitions: {type: array, items: {$ref: "#/components/schemas/PartitionDetail"}}
    Document:
      type: object
      required: [cluster, hash_config]
      properties:
        cluster:
          type: object
          required: [id, name, version, nodes, partition_map, config]
          properties:
            id: {type: string}
            name: {type: string}
            version: {type: integer}
            nodes: {type: array, items: {$ref: "#/components/schemas/Node"}}
            partition_map:
              type: object
              properties:
                partitions: {type: object, additionalProperties: {$ref: "#/components/schemas/Partition"}}
            config:
              type: object
              properties:
                cluster_name: {type: string}
                partition_count: {type: integer}
                replication_factor: {type: integer}
        hash_config:
          type: object
          properties:
            algorithm: {enum: [xxhash64, fnv1a, md5]}
            encoding: {type: string}
            seed: {type: integer}
            modulo: {type: integer}
            format: {type: string}
