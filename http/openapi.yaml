openapi: 3.1.0
info:
  title: ClusterKit node API
  version: "1"
  description: >
    GET and HEAD requests return a node's view of its cluster. POST requests run operations on the cluster. Unknown
    parameters and fields are rejected. Any node accepts an operation and responds with {"version": N}, the topology
    version that it has applied afterwards. An operation whose outcome is unknown can be retried. No endpoint adds a
    node: nodes join through gossip, and the leader admits them. Operations and data require the header Authorization: Bearer
    TOKEN, with the cluster's token. A node without a secret also has its own, in the file operator-token in its DataDir.
    A node without any credentials responds to other hosts with status 403, except for /health and /ready.
    A cluster can also require the token for reads, except for /health, /ready, /join-info, /openapi.yaml and /ui.
    A node whose program declares no tables responds to /tables and the paths below it, /verify and /backup
    with status 404 and the code no_tables. The message names a node to ask instead.
security: [{}, {token: []}]
paths:
  /:
    get:
      summary: List the endpoints, or redirect a browser to /ui
      responses:
        "200": {description: Endpoints, content: {application/json: {}}}
        "302": {description: Redirect to the dashboard if the request accepts text/html}
  /cluster:
    get:
      summary: The whole topology, with a strong ETag that changes with every committed change
      parameters:
        - {name: version, in: query, schema: {type: integer}, description: Respond once the topology is newer than this version}
        - {name: wait, in: query, schema: {type: string}, description: "How long to wait for a newer version, up to 60s; a timeout results in 304"}
        - {name: If-None-Match, in: header, schema: {type: string}, description: "A list of strong or weak ETags, or *"}
      responses:
        "200":
          description: The topology
          headers: {ETag: {schema: {type: string}, description: '"<cluster id>-<version>"'}}
          content: {application/json: {schema: {$ref: "#/components/schemas/Document"}}}
        "304": {description: The topology has not changed}
        "503": {$ref: "#/components/responses/Error"}
  /partitions:
    get:
      summary: All partitions, ordered by index
      description: Without a quorum, the state of each is unknown, and its other fields are the last known ones.
      parameters: [{$ref: "#/components/parameters/offset"}, {$ref: "#/components/parameters/limit"}]
      responses:
        "200":
          description: One page of partitions; count is the total number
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
      summary: Partition counts by state, their distribution over the nodes, and the measured load
      responses:
        "200":
          description: Counts
          content:
            application/json:
              schema:
                type: object
                required: [count, replication_factor, version, states, moves, nodes, primaries, replicas]
                properties:
                  load: {$ref: "#/components/schemas/MeasuredLoad"}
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
      summary: The partition of a key and the nodes that serve it
      parameters:
        - {name: key, in: query, required: true, schema: {type: string, maxLength: 4096}}
        - name: table
          in: query
          description: >-
            The table of the key. With it, a hash tag in the key selects the partition. Without it, the whole key does.
            All tables place a key in the same partition, so the node does not check that the table exists.
          schema: {type: string, minLength: 1, maxLength: 128}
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
                  table: {type: string}
                  hash_tag: {type: string, description: The hash tag of the key if it has one}
                  table_partition: {type: string, description: Where tables store the key; only with a hash tag and no table}
                  note: {type: string, description: An explanation of table_partition}
                  partition: {$ref: "#/components/schemas/PartitionDetail"}
                  epoch: {type: integer}
                  primary: {anyOf: [{$ref: "#/components/schemas/Node"}, {type: "null"}]}
                  replicas: {type: array, items: {$ref: "#/components/schemas/Node"}}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /nodes:
    get:
      summary: All nodes, ordered by ID, with their addresses, load and Raft role
      description: Without a quorum, the status of each is unknown, and its counts are the last known ones.
      parameters: [{$ref: "#/components/parameters/offset"}, {$ref: "#/components/parameters/limit"}]
      responses:
        "200":
          description: One page of nodes; count is the total number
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
      summary: The intent, weight, announced restart and load of one node
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {description: The node's status, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /nodes/{id}/drain:
    get:
      summary: The progress of a drain (primaries_left, replicas_left, done, and blocked if no node has room)
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {description: The drain's progress, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Move all replicas and primary roles to other nodes
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /nodes/{id}/safe-to-stop:
    get:
      summary: Whether every partition and the Raft quorum stay available if the node stops now
      parameters: [{$ref: "#/components/parameters/id"}]
      responses:
        "200": {description: The result and any reasons against stopping, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /nodes/{id}/cordon:
    post:
      security: [{token: []}]
      summary: Assign no new partitions to the node; it keeps its current ones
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
      summary: Cancel a cordon, drain or leave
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
      summary: Drain the node, remove its record, and stop it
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
      summary: Remove the record of a node that is down; force also discards its replicas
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
      summary: Announce a restart
      description: The node hands over its primary roles and keeps its replicas for the ttl. Status 409 means that the cluster cannot spare the node now; retry later.
      parameters: [{$ref: "#/components/parameters/id"}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {ttl: {type: string, description: "A duration such as 2m; 0s cancels the announcement"}}}}}}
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
      summary: Set the node's relative share of replicas and primaries; 0 restores the node's own weight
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
      summary: The cluster-wide settings
      responses:
        "200": {description: The settings in effect, content: {application/json: {schema: {$ref: "#/components/schemas/Settings"}}}}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Change the given settings; omitted ones keep their values
      requestBody: {content: {application/json: {schema: {$ref: "#/components/schemas/Settings"}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /upgrade:
    post:
      security: [{token: []}]
      summary: Raise the cluster version, which cannot be undone
      description: Status 409 names the nodes that do not support the version. Status 400 means that the cluster has a higher one.
      requestBody: {content: {application/json: {schema: {type: object, required: [cluster_version], properties: {cluster_version: {type: integer}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /partitions/{id}/move:
    post:
      security: [{token: []}]
      summary: Start a move that pins its target; a target that is already in sync becomes primary without copying data
      parameters: [{$ref: "#/components/parameters/id"}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {from: {type: string, description: "Defaults to the primary"}, to: {type: string}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /partitions/{id}/unpin:
    post:
      security: [{token: []}]
      summary: Release the pins that manual moves have set, so that the planner may move the partition again
      parameters: [{$ref: "#/components/parameters/id"}]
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
      summary: Start the copy of a replica that is out, without waiting for its turn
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
      summary: Split every partition in two, without moving data
      description: count must be twice the current partition count. Status 409 gives the reason why the split is not possible; nothing has changed in that case.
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
      summary: Make a node the primary of offline partitions, accepting data loss
      description: Writes that only other nodes had are lost. Without partitions, this promotes every offline partition that the node has a replica of. The primary of a listed partition without an intact replica discards the keys that it cannot repair.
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
      summary: The pause state, the latest rebalance, moves in flight, pins and replicas whose copies keep failing
      description: Only an operator gets the `problem` of each of `replicas_in_error`, here and in /health/detailed.
      responses:
        "200": {description: The rebalance status, content: {application/json: {}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Run the leader's rebalance planner immediately
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "503": {$ref: "#/components/responses/Error"}
  /rebalance/pause:
    post:
      security: [{token: []}]
      summary: Pause healing and balancing; failover continues
      requestBody: {content: {application/json: {schema: {type: object, properties: {ttl: {type: string, description: "If omitted, the pause does not expire"}, reason: {type: string}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /rebalance/resume:
    post:
      security: [{token: []}]
      summary: End a pause, including the automatic pause after a mass failure
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /rebalance/plan:
    post:
      security: [{token: []}]
      summary: Preview the moves for added, removed or reweighted nodes, or for another replication factor; nothing changes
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
  /tables:
    get:
      summary: The size and the load of the tables, partitions and nodes of the whole cluster
      description: >
        The node asks all active nodes, waits up to 2 seconds for them, and reuses the result for 1 second. The figures
        exclude the nodes in unreachable. The response contains no keys and no values.
      responses:
        "200": {description: The report, content: {application/json: {schema: {$ref: "#/components/schemas/TableReport"}}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /data:
    get:
      security: [{token: []}]
      summary: List the keys of the replicated metadata, or return the value of one key with an ETag
      description: A node without any credentials requires no token from its own host.
      parameters: [{name: key, in: query, schema: {type: string, maxLength: 256}}]
      responses:
        "200": {description: Keys as JSON or one value, content: {application/json: {}, application/octet-stream: {}}}
        "304": {description: The value has not changed}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
    post:
      security: [{token: []}]
      summary: Set a key; the body is the value, at most 1 MiB
      parameters:
        - {name: key, in: query, required: true, schema: {type: string, maxLength: 256}}
        - {name: if_version, in: query, description: "The version that the key must have, or 0 if it must not exist", schema: {type: integer}}
      requestBody: {content: {application/octet-stream: {}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "413": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /data/delete:
    post:
      security: [{token: []}]
      summary: Delete a key; a missing key is not an error
      parameters: [{name: key, in: query, required: true, schema: {type: string, maxLength: 256}}]
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /tables/{table}:
    get:
      security: [{token: []}]
      summary: The record and the size of a table, and the declarations that differ from the record
      description: The role needs Operate, or a grant for the table. The node waits up to 2 seconds for the other nodes.
      parameters: [{name: table, in: path, required: true, schema: {type: string}}]
      responses:
        "200": {description: The table, content: {application/json: {schema: {$ref: "#/components/schemas/TableDescription"}}}}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /tables/{table}/alter:
    post:
      security: [{token: []}]
      summary: Change the recorded options of a table, and wait until all active nodes have applied the change
      description: The role needs Operate and the right to write the whole table. An omitted field leaves its option unchanged.
      parameters: [{name: table, in: path, required: true, schema: {type: string}}]
      requestBody:
        content:
          application/json:
            schema:
              type: object
              properties:
                ttl: {type: string, description: A duration such as 2h; 0s removes the default TTL}
                primary_only: {type: boolean}
                wall_clock_ttl: {type: boolean}
                version: {type: integer, description: Raise the version of a state machine; 409 unless all nodes support it}
                reset_format: {type: boolean, description: Forget the recorded type; the codec stays if a node declares the table}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /tables/{table}/drop:
    post:
      security: [{token: []}]
      summary: Delete a table and all its keys, which only a backup can undo
      description: >
        The role needs Operate and the right to write the whole table. Status 409 means that a node declares the table,
        or that created is neither 0 nor the value in the table's description.
      parameters: [{name: table, in: path, required: true, schema: {type: string}}]
      requestBody: {content: {application/json: {schema: {type: object, properties: {created: {type: integer}}}}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /tables/{table}/skip:
    post:
      security: [{token: []}]
      summary: Skip the command at which a state machine has stopped
      description: >
        The role needs Operate and the right to write the whole machine. Status 409 means that the machine has not stopped
        at that command, that a replica has applied it, or that it may have been acknowledged and accept_loss is not set.
      parameters: [{name: table, in: path, required: true, schema: {type: string}}]
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [partition, index]
              properties: {partition: {type: string}, index: {type: string}, accept_loss: {type: boolean}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /tables/{table}/repair:
    post:
      security: [{token: []}]
      summary: Replace the replicas of a state machine by the state on one node
      description: >
        The role needs Operate and the right to write the whole machine. Without a partition, the cluster repairs those of
        the node whose replicas differ. The repair continues after status 504.
      parameters: [{name: table, in: path, required: true, schema: {type: string}}]
      requestBody:
        required: true
        content:
          application/json:
            schema: {type: object, required: [from], properties: {from: {type: string}, partition: {type: string}}}
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /tables/{table}/keys:
    description: |
      The keys and values of a table, as JSON. It always needs credentials, even if other reads are open. The response
      header Value-Type is string, bytes (in base64) or json. A body has at most 8 MiB. An unknown or repeated parameter
      or field is an error, except that a GET may repeat key.

      A call for many keys has up to 10,000 of them, and is not atomic. It refuses If-Match and If-None-Match. Its
      response has "results", with one element for each distinct key, in the order of the request. The result of a key
      that has failed has an error, and the response then has an error and its status too.

      An entry has a key, a value, a revision as a string, and a ttl such as "90s". A key or a string that is not UTF-8
      is also in key_base64 or value_base64. If JSON cannot show the value, the entry has a text or an error instead.
      It has incomplete if the value lacks stored data, such as a field with the tag json:"-". A key with a TTL of its own
      has ttl_setting, for which an update renews it.

      A node that does not declare the table lacks its Go type. It shows every stored field, even one with the tag
      json:"-", or else the stored bytes. It accepts a PUT only for strings and bytes.
    parameters:
      - {name: table, in: path, required: true, schema: {type: string}}
      - {name: key, in: query, schema: {type: string}, description: Selects one key. It must not be empty}
      - {name: many, in: query, schema: {const: true}, description: Makes a GET or a PUT a call for many keys}
      - name: If-Match
        in: header
        schema: {type: string}
        description: |
          The ETag that the key must still have. With *, the key must exist. A tag that a compressing proxy has changed,
          such as W/"7" or "7-gzip", counts as the original. A header that is empty, or has no tag that a key can have,
          gets status 400.
      - {name: If-None-Match, in: header, schema: {type: string}, description: "With *, the key must not exist. With its current ETag, a GET gets status 304"}
      - name: Idempotency-Key
        in: header
        schema: {type: string, minLength: 1, maxLength: 256}
        description: For ten minutes, a repetition of a successful write of the key succeeds without an effect
    get:
      security: [{token: []}]
      summary: Read, list or watch keys
      description: |
        A listing is in key order. While the response has a cursor, repeat the request with it. A cursor from another
        prefix or order gets status 400.

        With several keys, as in key=a&key=b, the response is that of a POST. With many=true, it is so for any number of
        keys. The URL and the headers have at most 16 KiB.

        A watch of a prefix sends resync (drop your state), a put for each entry, and synced. Each change then follows as
        put, delete or expire, and an error as failure. To resume, send the last id as Last-Event-ID or as cursor. If it
        is too old, the stream starts with resync. If the watch covers more than 128 partitions, only the last of the
        events that are sent together has an id, and resuming may repeat the others.
        Without a hash tag, a cursor grows by 5 to 12 bytes per partition, so
        give a proxy the same header limit as the server. A comment line comes every 15 s, and a client that stops
        reading for a minute is disconnected. A watch of one key has no cursors, and may skip all but the latest state.
      parameters:
        - {name: entry, in: query, schema: {const: true}, description: Return the key's entry instead of only its value}
        - {name: prefix, in: query, schema: {type: string}}
        - {name: reverse, in: query, schema: {const: true}, description: List from the greatest key down}
        - name: after
          in: query
          schema: {type: string}
          description: |
            List the keys that follow this one, in the order of the listing. A key that is not empty must start with
            the prefix, or the status is 400. A cursor continues the listing from a later key.
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 10000, default: 100}}
        - {name: cursor, in: query, schema: {type: string}}
        - {name: keys_only, in: query, schema: {const: true}}
        - {name: watch, in: query, schema: {const: true}}
      responses:
        "200": {description: "A value, an entry, the results of many keys, a page of entries or a stream of events", content: {application/json: {}, text/event-stream: {}}}
        "304": {description: The key still has the ETag in If-None-Match}
        default: {$ref: "#/components/responses/TableError"}
    post:
      security: [{token: []}]
      summary: Read many keys
      description: >
        A key that the role may not read fails with denied. The values have at most 32 MiB, both as they are stored and
        as entries. The keys that do not fit fail with too_large, and can be read with another request.
      requestBody:
        required: true
        content: {application/json: {schema: {type: array, maxItems: 10000, items: {type: string, minLength: 1}}}}
      responses:
        "200":
          description: Each result is the entry of a key, or says that the key is missing
          content:
            application/json:
              example: {results: [{key: tea, value: 10, revision: "7"}, {key: milk, missing: true}]}
        default: {$ref: "#/components/responses/TableError"}
    put:
      security: [{token: []}]
      summary: Write the value of a key, or of many, after checking it against the table's type
      description: >
        It stores the body exactly, or fails. An omitted field gets its zero value. It never erases what a GET does not
        show, such as the fields of a newer program. Without ttl, the key keeps its own TTL setting.
        A float may have more digits than it needs, as 19.989999999999998 has for 19.99. A number without a point or an
        exponent may be an ID, so it is refused if a GET would show other digits.


        Without the parameter key, the body is an object from keys to values, such as {"tea":10,"milk":3}, and each key is
        written as by a PUT of its own. The outcome of a key is written, refused (it is unchanged) or unknown. The status
        is 504 if any is unknown, and otherwise 409 if some keys are written and some refused. No key is written if the
        role may not write one of them, if a name is empty or repeated, or if the request has an Idempotency-Key.


        The fields of a value whose key was forgotten must not overwrite other keys. Unless the table holds strings or
        bytes, a body without many=true therefore gets status 400 and has no effect if it has an invalid member, or if
        it has members and is itself a valid value. A table of maps thus usually needs many=true.
      parameters:
        - {name: ttl, in: query, schema: {type: string}, description: "A duration such as 90s, or 0 for no expiry"}
      requestBody: {required: true, content: {application/json: {}}}
      responses:
        "200":
          description: All of many keys are committed
          content:
            application/json:
              example: {results: [{key: tea, outcome: written}, {key: milk, outcome: written}]}
        "204": {description: The value is committed}
        default: {$ref: "#/components/responses/TableError"}
    delete:
      security: [{token: []}]
      summary: Delete a key, or the keys with a prefix
      description: Deleting many keys is not atomic, and may be repeated after an error.
      parameters:
        - {name: prefix, in: query, schema: {type: string, minLength: 1}}
        - {name: all, in: query, schema: {const: true}}
        - {name: limit, in: query, schema: {type: integer, minimum: 1, maximum: 100000}}
        - {name: cursor, in: query, schema: {type: string}}
      responses:
        "200": {description: "The number of deleted keys, and a cursor if more may remain", content: {application/json: {}}}
        "204": {description: The key is deleted}
        default: {$ref: "#/components/responses/TableError"}
  /tables/{table}/copy:
    post:
      security: [{token: []}]
      summary: Copy one page of the keys that this table lacks from another table
      description: >
        Each copy has the same bytes, and the TTL that the key has left. The request never overwrites a key, is not
        atomic, and may be repeated after an error. Continue while the response has a cursor. The role needs the rights
        to scan the prefix in the other table, and to write the keys in this one. Status 400 means that one of the two is
        a state machine, or that their codecs or types do not fit.
      parameters:
        - {name: table, in: path, required: true, schema: {type: string}}
        - {name: from, in: query, required: true, schema: {type: string}, description: The table to read}
        - {name: prefix, in: query, schema: {type: string}}
        - {name: cursor, in: query, schema: {type: string}}
      responses:
        "200": {description: "The numbers of copied and skipped keys, and a cursor if more remain", content: {application/json: {}}}
        default: {$ref: "#/components/responses/TableError"}
  /tables/{table}/import:
    post:
      security: [{token: []}]
      summary: Write a batch of entries
      description: |
        The body has up to 65,536 lines and 16 MiB. Each line is blank, or an entry as a listing shows it, of at most 8
        MiB. It needs only a key and a value, and gets the checks of a PUT. Without a ttl, an entry with a revision never
        expires, and any other gets the table's default. In a table of neither strings nor bytes, value_base64 holds JSON.

        The result is as if the node handled one line after the other, up to the first invalid one. The response then
        has "refused", with its line, a code and a message. The request is not atomic, and may be repeated after an error.
      parameters:
        - {name: table, in: path, required: true, schema: {type: string}}
        - {name: overwrite, in: query, schema: {const: true}, description: Replace the values of existing keys}
      requestBody: {required: true, content: {application/jsonl: {}}}
      responses:
        "200":
          description: >
            The numbers of lines that were imported, that were present with the same value, and that were left because
            their key keeps another. left_lines has the line and the key of each of those.
          content: {application/json: {}}
        default: {$ref: "#/components/responses/TableError"}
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
      summary: This node's Raft status
      responses:
        "200": {description: "State, term, indexes, voters and non-voters, the gossip address, and the cluster that the node's DataDir belongs to", content: {application/json: {}}}
  /streams:
    post:
      security: [{token: []}]
      summary: Upgrade the connection to an application stream; a client certificate also grants access
      parameters:
        - {name: Upgrade, in: header, required: true, schema: {const: clusterkit-stream}}
        - {name: Clusterkit-Cluster-Id, in: header, description: A node of another cluster refuses the stream, schema: {type: string}}
      responses:
        "101": {description: The connection is upgraded; internal/transport/streams describes the handshake}
        "400": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "501": {$ref: "#/components/responses/Error"}
  /forward:
    post:
      security: [{token: []}]
      summary: Upgrade the connection to a tunnel to a member's API, or to a service of this node
      description: >
        It needs the same credentials as /streams. The member at the end of the tunnel authenticates the client again. A service
        needs the permission to operate, unless Security.ForwardServices lists it.
      parameters:
        - {name: node, in: query, description: The ID of the member, schema: {type: string}}
        - {name: service, in: query, description: The name of the service; it excludes node, schema: {type: string}}
        - {name: Upgrade, in: header, required: true, schema: {const: clusterkit-tunnel}}
        - {name: Clusterkit-Cluster-Id, in: header, description: A node of another cluster refuses this and any other request, schema: {type: string}}
      responses:
        "101": {description: The connection now leads to the destination}
        "400": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "501": {$ref: "#/components/responses/Error"}
        "502": {$ref: "#/components/responses/Error"}
  /identity:
    get:
      summary: Whether this is the given node of the given cluster; it needs no credentials
      parameters:
        - {name: cluster, in: query, required: true, schema: {type: string}}
        - {name: node, in: query, required: true, schema: {type: string}}
      responses:
        "200": {description: The result, content: {application/json: {schema: {type: object, required: [match], properties: {match: {type: boolean}}}}}}
        "400": {$ref: "#/components/responses/Error"}
  /verify:
    post:
      security: [{token: []}]
      summary: Read all replicas of all tables from disk, and compare their checksums
      description: Damaged replicas repair themselves. The verification ends when the client disconnects. It is incomplete unless the last report is done.
      responses:
        "200":
          description: One report per line, about once per second. Only the last one has findings.
          content:
            application/x-ndjson:
              schema:
                type: object
                required: [done, partitions, finished, bytes, findings]
                properties:
                  done: {type: boolean}
                  partitions: {type: integer}
                  finished: {type: integer, description: The partitions whose check has ended}
                  bytes: {type: integer, description: How much all nodes have read}
                  uncompared_machines: {type: array, items: {type: string}, description: The state machines that offer no checksum}
                  findings:
                    type: array
                    items:
                      type: object
                      required: [kind, partition, detail, repaired]
                      properties:
                        kind: {type: string, enum: [damaged, outvoted, mismatch, diverged, unchecked]}
                        machine: {type: string, description: The state machine whose state the finding is about}
                        partition: {type: integer}
                        node: {type: string}
                        detail: {type: string}
                        repaired: {type: boolean, description: All replicas were undamaged and equal afterwards}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /backup/export:
    post:
      security: [{token: []}]
      summary: Export one chunk of the application data, for a backup
      description: '"clusterkit backup --follow" also builds two cursors itself. One that starts with "partitions:" begins an export of only some partitions. One that starts with "changes:" has a position in the log of each partition, and its only chunk has the changes that follow.'
      requestBody:
        content:
          application/json:
            schema: {type: object, properties: {from: {type: string, description: The next field of the previous chunk; omit it for the first chunk}}}
      responses:
        "200": {description: The chunk; the last one has no next field, content: {application/json: {schema: {$ref: "#/components/schemas/Piece"}}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "429": {$ref: "#/components/responses/Error"}
        "501": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /backup/begin:
    post:
      security: [{token: []}]
      summary: Start a restore
      description: Raises all epochs and revisions. Applies the settings of the backup, unless they would weaken this cluster or block its writes. Call it before the first chunk.
      requestBody: {content: {application/json: {schema: {type: object, properties: {revision: {type: integer}, settings: {$ref: "#/components/schemas/Settings"}}}}}}
      responses:
        "200":
          description: The topology version and the settings in effect
          content: {application/json: {schema: {type: object, required: [version, settings], properties: {version: {type: integer}, settings: {$ref: "#/components/schemas/Settings"}}}}}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /backup:
    post:
      security: [{token: []}]
      summary: Restore one chunk of a backup, into the same or another cluster
      description: With revert in the place of data, the request reads or conditionally writes rows for "clusterkit table revert". The contents of revert may change in any release.
      requestBody: {required: true, content: {application/json: {schema: {$ref: "#/components/schemas/Piece"}}}}
      responses:
        "200":
          description: The topology version after a chunk, or the response to revert
          content: {application/json: {schema: {type: object, properties: {version: {type: integer}, revert: {type: object}}}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "501": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /backup/store/export:
    post:
      security: [{token: []}]
      summary: Export one partition of package store, for a backup
      description: Without a source, the response is the source to send for each partition. A node without a store responds with 404.
      requestBody: {content: {application/json: {schema: {type: object, properties: {source: {type: object}, partition: {type: integer}}}}}}
      responses:
        "200":
          description: The source, or the output of Save in pieces. Only a piece with is_last completes it.
          content: {application/json: {schema: {type: object}}, application/x-ndjson: {schema: {type: string}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "429": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /backup/store:
    post:
      security: [{token: []}]
      summary: Perform one step of the restore of package store
      description: The steps are those of "clusterkit restore", and may change in any release.
      requestBody: {required: true, content: {application/json: {schema: {type: object}}}}
      responses:
        "200":
          description: The topology version, and the state of the partition
          content: {application/json: {schema: {type: object, required: [version], properties: {version: {type: integer}, state: {type: string}}}}}
        "400": {$ref: "#/components/responses/Error"}
        "404": {$ref: "#/components/responses/Error"}
        "409": {$ref: "#/components/responses/Error"}
        "429": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /backup/discard:
    post:
      security: [{token: []}]
      summary: Drop the hidden tables of the unfinished restore, if there is one
      description: The restore of a store remains unfinished, because the store may be half loaded.
      responses:
        "200": {$ref: "#/components/responses/Done"}
        "404": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
        "504": {$ref: "#/components/responses/Error"}
  /join-info:
    get:
      summary: The information that a node needs to join through this node
      description: If the cluster uses TLS, the caller must present a node certificate; a token is not sufficient. HTTPAddr accepts TLS connections for this purpose regardless of TLS.HTTP.
      responses:
        "200":
          description: The cluster ID, the bootstrap settings and the gossip addresses of the members
          content:
            application/json:
              schema:
                type: object
                required: [node_id, cluster_id, gossip_addrs]
                properties:
                  node_id: {type: string}
                  cluster_id: {type: string, description: Empty if the node belongs to no cluster}
                  gossip_addrs: {type: array, items: {type: string}}
                  config: {type: object}
                  hash: {type: string}
                  cluster_version: {type: integer}
                  ballot: {type: object, description: The vote of a node that waits to form a cluster with BootstrapExpect}
                  database: {type: string, enum: [unchecked, used], description: Why the node's own database keeps a cluster from forming}
        "403": {$ref: "#/components/responses/Error"}
  /health:
    get:
      summary: "Liveness: 200 as long as the process can serve requests"
      description: Like /ready, it responds to any client, also in plain HTTP. One that may not read the rest of the API gets only the status.
      responses:
        "200": {description: The process is alive, content: {application/json: {}}}
  /status:
    get:
      summary: The health and the problems of the cluster, with everything else that clusterkit status shows
      description: >-
        It waits at most 3 s for the figures of other nodes. A node without a quorum responds immediately, with the
        problem no_quorum and unknown states. A node that has no topology yet responds with 503 and the cause.
      responses:
        "200":
          description: The status, even if it is critical
          content:
            application/json:
              schema:
                type: object
                required: [status, problems, problem_lines, partition_states, id, name, version, leader_id, nodes]
                properties:
                  status: {enum: [healthy, degraded, critical], description: Follows from the first problem}
                  problems: {type: array, description: The most severe first, items: {$ref: "#/components/schemas/Problem"}}
                  problem_lines:
                    type: array
                    description: >-
                      The problems for a person to read. Those that say the same about several nodes share one element.
                      Its message then has the other nodes and the errors. No subject lists partitions.
                    items: {$ref: "#/components/schemas/Problem"}
                  redacted: {type: boolean, description: A client with more rights would see an error or a busy key}
                  partition_states: {type: object, additionalProperties: {type: integer}}
                  id: {type: string}
                  name: {type: string}
                  version: {type: integer}
                  leader_id: {type: string, description: Empty while none is known}
                  partition_count: {type: integer}
                  replication_factor: {type: integer}
                  cluster_version: {type: integer, description: Selects the formats in use}
                  highest_cluster_version: {type: integer, description: The highest one that every node supports}
                  nodes: {type: array, items: {$ref: "#/components/schemas/NodeDetail"}}
                  primaries: {$ref: "#/components/schemas/Spread"}
                  replicas: {$ref: "#/components/schemas/Spread"}
                  moves: {type: integer}
                  pins: {type: array, items: {type: object}, description: As in GET /rebalance}
                  singletons:
                    type: array
                    items:
                      type: object
                      required: [name, partition, epoch]
                      properties:
                        name: {type: string}
                        partition: {type: string}
                        epoch: {type: integer}
                        node: {type: string, description: Absent while it does not run; a problem then says why}
                  workloads:
                    type: array
                    description: The routes, jobs and singletons of the cluster, sorted by kind and name
                    items:
                      type: object
                      required: [kind, name]
                      properties:
                        kind: {enum: [route, job, singleton]}
                        name: {type: string}
                        nodes: {type: integer, description: The active nodes that declare it. Absent without a quorum.}
                        local:
                          type: object
                          description: The counters of this node since its start. Absent unless it declares the work.
                          properties:
                            requests:
                              type: object
                              description: Those of a route, by outcome
                              additionalProperties: {type: integer}
                            running: {type: integer, description: The calls of a job that have not returned}
                            failures: {type: integer, description: The calls of a job that have failed}
                  hooks: {$ref: "#/components/schemas/Hooks"}
                  load: {$ref: "#/components/schemas/MeasuredLoad"}
                  tables: {$ref: "#/components/schemas/TableReport"}
                  no_tables: {type: string, description: "Replaces tables if the cluster has tables and this node has none; says which node to ask"}
        "503": {$ref: "#/components/responses/Error"}
  /health/detailed:
    get:
      summary: Uptime, members, partitions, problems, consensus, hooks, checks and build
      description: >
        The field status is ok, service_problems, refusing_writes, no_quorum or recovering.
        The field problems is a list of Problem. The field lease has its current and its configured duration.
      responses:
        "200": {description: Details, content: {application/json: {}}}
  /ready:
    get:
      summary: "Readiness: the node is a member, knows the leader, has all its replicas in sync, and holds a lease"
      description: A node with a new DataDir also waits until an old node may stop. The check replicas_in_sync counts the partitions that still need a copy.
      responses:
        "200": {description: All checks pass, content: {application/json: {schema: {$ref: "#/components/schemas/Ready"}}}}
        "503": {description: At least one check fails, content: {application/json: {schema: {$ref: "#/components/schemas/Ready"}}}}
  /events:
    get:
      summary: Server-sent events, one per topology version
      description: >
        The ID of a "topology" event is its version. Each one is a delta against the previous event on the same stream.
        A slow client skips versions, but always receives the latest. The first event is a snapshot, unless the client
        resumes with Last-Event-ID or from, and that version is still in the node's history. If it is not, or if the
        client is ahead of the node, a "compacted" event with the fields from and version precedes the snapshot.
        A "failover" event has a Failover without its partitions, whenever one reaches a new stage. It never precedes
        the topology that contains the failure. A client that resumes also receives the failovers from its version on.
        A "leader" event names the Raft leader. A heartbeat comment is sent every 5 seconds.
      parameters:
        - {name: from, in: query, schema: {type: integer, minimum: 0}}
        - {name: Last-Event-ID, in: header, schema: {type: integer, minimum: 0}}
      responses:
        "200":
          description: The event stream. The schema describes the data of a topology event.
          content: {text/event-stream: {schema: {$ref: "#/components/schemas/TopologyEvent"}}}
        "400": {$ref: "#/components/responses/Error"}
        "503": {$ref: "#/components/responses/Error"}
  /timeline:
    get:
      summary: Recent changes and their causes, newest first
      description: The node retains about 1,000 versions of a small cluster, and none from before its last start. The ETag changes with every committed change.
      responses:
        "200":
          description: The changes, with timestamps from this node's clock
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
                        paths: {type: string, description: "Source and target nodes, with the number of partitions for each pair"}
                        severity: {enum: [good, bad]}
                        partitions: {type: integer, description: The number of distinct partitions; 0 for a node event}
        "503": {$ref: "#/components/responses/Error"}
  /failovers:
    get:
      summary: The recent failovers, with their durations, newest first
      description: A failover is a loss of quorum, or the loss of a node that is a primary or that writes need. The node keeps the last 64. After a start, it gets the earlier ones from other nodes once their partitions are served, so only a restart of all nodes at once erases them. Those may list only some of their partitions.
      parameters: [{$ref: "#/components/parameters/offset"}, {$ref: "#/components/parameters/limit"}]
      responses:
        "200":
          description: One page of failovers
          content:
            application/json:
              schema:
                type: object
                required: [node, since, failovers]
                properties:
                  node: {type: string, description: The responding node}
                  since: {type: string, format: date-time, description: The node knows no earlier failover}
                  failovers: {type: array, items: {$ref: "#/components/schemas/Failover"}}
        "400": {$ref: "#/components/responses/Error"}
  /metrics:
    get:
      summary: Metrics in the Prometheus text format, all named clusterkit_*
      responses:
        "200": {description: Metrics, content: {text/plain: {}}}
  /debug/clusterkit:
    get:
      security: [{token: []}]
      summary: The options and the goroutines of this node, which "clusterkit debug" collects
      description: It needs an operator's rights, and neither a quorum nor a topology. The contents are for people, and may change in any release.
      responses:
        "200":
          description: The process
          content:
            application/json:
              schema:
                type: object
                required: [node_id, options, goroutines]
                properties:
                  node_id: {type: string}
                  options: {type: object, description: "The options by name. Of secrets it shows only whether they are set, or how many."}
                  goroutines: {type: string, description: "The innermost 32 calls of each distinct stack, without arguments and labels"}
        "401": {$ref: "#/components/responses/Error"}
        "403": {$ref: "#/components/responses/Error"}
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
    token: {type: http, scheme: bearer, description: The nodes' Security.AuthToken or a token of Security.Roles}
  parameters:
    id: {name: id, in: path, required: true, schema: {type: string}}
    offset: {name: offset, in: query, schema: {type: integer, minimum: 0, default: 0}}
    limit: {name: limit, in: query, schema: {type: integer, minimum: 0}, description: Defaults to all elements}
  responses:
    Done:
      description: The change is committed, and applied on this node
      content: {application/json: {schema: {type: object, properties: {version: {type: integer}}}}}
    Error:
      description: An error, with a stable code and a message that explains how to fix it
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}
    TableError:
      description: |
        An error of a table. Only 504 means that a write of one key, or a transaction, may have had an effect.

        | Status | Code | Meaning |
        |---|---|---|
        | 400 | `invalid_request` | A parameter, a header or the form of a transaction is wrong. |
        | 400 | `invalid_value` | The JSON does not match the table's type. |
        | 400 | `cross_partition` | A key of a transaction lacks the tag. |
        | 403 | `denied` | The client's role lacks the permission, or the cluster refuses the program that serves the table. |
        | 404 | `not_found` | The key does not exist. |
        | 405 | `method_not_allowed` | `Allow` lists the methods. |
        | 409 | `needs_type` | Only a node that declares the table can convert the value. |
        | 409 | `partly_written` | A write of many keys has stored only some. Its results say which. |
        | 410 | `table_dropped` | An operator has dropped the table. |
        | 412 | `condition_failed` | A condition does not hold. |
        | 413 | `too_large` | A key, a value or the request exceeds a limit. |
        | 421 | `misdirected` | The host name is unknown. Add it to `Security.HTTPNames`. |
        | 422 | `idempotency_key_reused` | A different request has used the `Idempotency-Key`. |
        | 429 | `overloaded` | The primary sheds load, or the client has reached a limit. Wait for `Retry-After`. |
        | 500 | `damaged` | No reachable replica has an intact copy of the data. |
        | 500 | `no_json` | JSON cannot represent the stored value, or a `PUT` would erase a part of it. |
        | 500 | `type_mismatch` | The stored value does not match the table's type. |
        | 500 | `internal` | Any other error. |
        | 503 | `unavailable` | The request may succeed later. Wait for `Retry-After`. |
        | 504 | `unknown_outcome` | The write may or may not have taken effect. |
        | 507 | `full` | The storage is full. Reads and deletes still work. |
      content: {application/json: {}}
  schemas:
    TableStats:
      type: object
      properties:
        name: {type: string}
        kind: {type: string, enum: [table, state_machine]}
        created: {type: integer, description: Distinguishes tables that have had the same name}
        declared_by: {type: array, items: {type: string}, description: The IDs of the nodes that declare the table}
        codec: {type: string, description: Empty if unknown}
        wall_clock_ttl: {type: boolean}
        ttl_seconds: {type: number, description: The default TTL; 0 if keys do not expire}
        primary_only: {type: boolean}
        keys: {type: integer, description: An estimate that counts each key once}
        bytes: {type: integer, description: An estimate of the size of the keys and the encoded values; for a state machine the size of its primaries' directories}
        size_outdated: {type: boolean, description: "A node is still estimating, so keys and bytes lack some partitions, or the writes of more than 5 s; absent if false"}
        log_bytes: {type: integer, description: An estimate of the size of a state machine's logs}
        watchers: {type: integer, description: Waiting watch requests; a prefix watch has one per partition}
        requests_per_second: {type: number, description: The sum of reads and writes}
        reads_per_second: {type: number}
        writes_per_second: {type: number}
        errors_per_second: {type: number}
        p99_seconds: {type: number, description: 0 without requests}
        reconcile:
          type: object
          description: The keys that are due for a Reconcile call, and wait for a worker. It is absent without a Reconcile function.
          properties:
            queued_keys: {type: integer, description: "The sum over the nodes; an estimate if a node has more than about 30,000"}
            oldest_wait_seconds: {type: number, description: How long the oldest of those keys has waited on any node; 0 if none is queued}
    TableDescription:
      allOf:
        - {$ref: "#/components/schemas/TableStats"}
        - type: object
          properties:
            type: {type: object, additionalProperties: {type: string}, description: The kind of each position in a value}
            differences: {type: object, additionalProperties: {type: array, items: {type: string}}, description: By node ID}
            unreachable: {type: array, items: {type: object, properties: {id: {type: string}, error: {type: string}}}}
            version: {type: integer, description: The version in force of a state machine}
            supported_versions: {type: object, additionalProperties: {type: integer}, description: The highest version by node ID}
            replicas: {type: array, items: {$ref: "#/components/schemas/MachineReplica"}, description: Only for a state machine}
    MachineReplica:
      type: object
      description: A state machine in one partition on one node. The indexes of commands need 63 bits, so they are decimal strings.
      properties:
        partition: {type: integer}
        node: {type: string}
        primary: {type: boolean}
        phase: {type: string, enum: [waiting, copying, opening, migrating, applying, stopped, undeclared]}
        applied: {type: string, description: The index of the last command}
        synced: {type: string, description: The index of the last command that the directory keeps through a power failure}
        lag_seconds: {type: number, description: How long the oldest unapplied command has been on the node}
        bytes: {type: integer, description: The size of the directory}
        log_bytes: {type: integer, description: An estimate of the size of the log}
        copy: {type: object, description: The progress of a snapshot. It has the form of the copies of a TableReport.}
        problem: {type: string, description: Why the replica has stopped or cannot copy. Only an operator gets it.}
        failed_command: {type: string, description: The index of the command that the replica cannot apply}
    TableReport:
      type: object
      required: [window_seconds, tables, partitions, nodes, unreachable]
      properties:
        window_seconds: {type: number, description: The recent period that rates and percentiles cover}
        tables: {type: array, items: {$ref: "#/components/schemas/TableStats"}}
        partitions:
          type: array
          items:
            type: object
            properties:
              id: {type: string}
              index: {type: integer}
              keys: {type: integer, description: An estimate}
              bytes: {type: integer, description: An estimate}
        nodes:
          type: array
          items:
            type: object
            properties:
              id: {type: string}
              fsync_p99_seconds: {type: number}
              replication_lag_seconds: {type: number}
              disk_bytes: {type: integer}
              disk_free_bytes: {type: integer, description: "The free space of the file system, or the rest of a volatile node's memory budget; -1 if unknown"}
              full: {type: boolean, description: The node refuses writes that add data}
              stalled: {type: boolean, description: Writes have recently waited for a flush or a compaction}
              untested_pebble: {type: string, description: "The version or origin of pebble in the node's program. Absent unless it is known to differ from the tested one."}
              tested_pebble: {type: string, description: The version that the node's release expects. Present only with untested_pebble.}
        copies:
          type: array
          items:
            type: object
            properties:
              partition: {type: string}
              node: {type: string}
              machine: {type: string, description: The state machine whose snapshot is copied}
              bytes: {type: integer, description: The size of that snapshot}
              bytes_left: {type: integer, description: An estimate}
              bytes_per_second: {type: number}
              seconds_left: {type: number, description: "An estimate, or -1 if there is none"}
              falling_behind: {type: boolean}
        unreachable:
          type: array
          items: {type: object, properties: {id: {type: string}, error: {type: string}}}
    Piece:
      type: object
      required: [store]
      properties:
        store: {type: string, description: "replica, or empty if the program has no tables"}
        data: {description: "Data in a format that the store defines."}
        revert: {type: object, description: "A request of a revert. Only POST /backup takes it"}
        next: {type: string, description: The cursor of the next chunk}
        revision: {type: integer, description: "Bounds the fencing tokens that the cluster has issued. Pass it to /backup/begin"}
        version: {type: integer, description: "The node's topology version. Send it in the header Clusterkit-Min-Version of later requests, so that a node with older settings or custom data responds with 503"}
        omits_own_store: {type: boolean, description: "The program of a node has a store of its own, which no chunk includes"}
    Settings:
      type: object
      properties:
        heal_after_seconds: {type: number, description: "How long a node may be down before its replicas are rebuilt on other nodes; negative means never. It is absent unless it was set. The default is 60, or 2 after a failure of a node with volatile data or only OnPartitionChange"}
        copy_timeout_seconds: {type: number, description: The timeout for copying one partition}
        node_copies: {type: integer, description: "The limit on concurrent copies to a node, and on those from a node"}
        cluster_copies: {type: integer, description: Percentage of the partitions that may be copying concurrently}
        balance_by: {type: string, enum: [load, count], description: What the planner evens out when it moves primary roles}
        max_voters: {type: integer, description: The maximum number of Raft voters; must be odd}
        replication_factor: {type: integer, description: "How many replicas each partition should have, 1 to 16"}
        min_in_sync_replicas: {type: integer, description: "The in-sync replicas that a partition needs to accept writes to tables, 1 to 16; -1 restores the default"}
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
                     body_too_large, uri_too_long, headers_too_large, too_many_streams, too_many_connections, overloaded,
                     denied, no_tables, wrong_cluster, unreachable, internal]
            message: {type: string}
    Node:
      type: object
      required: [id, name, ip, status, services, zone, weight, incarnation]
      properties:
        id: {type: string}
        name: {type: string}
        ip: {type: string, description: "host:port of the HTTP address"}
        status: {enum: [active, down, unknown]}
        services: {type: object, additionalProperties: {type: string}}
        zone: {type: string}
        weight: {type: integer, minimum: 1}
        incarnation: {type: integer, description: Increases with each start of the node}
    NodeRecord:
      allOf:
        - {$ref: "#/components/schemas/Node"}
        - type: object
          required: [uuid, raft_addr, gossip_addr]
          properties:
            uuid: {type: string}
            raft_addr: {type: string}
            gossip_addr: {type: string}
            down_reason: {enum: [crash, silence, stopped, restarted]}
            forward_only: {type: boolean, description: The node has asked to own no partitions; absent if false}
            non_voter: {type: boolean, description: The node has asked not to vote; absent if false}
            release: {type: string, description: The ClusterKit release with which the node last registered}
            min_cluster_version: {type: integer, description: The lowest cluster version that this release supports}
            max_cluster_version: {type: integer, description: The highest cluster version that this release supports}
    NodeDetail:
      allOf:
        - {$ref: "#/components/schemas/NodeRecord"}
        - {$ref: "#/components/schemas/Load"}
        - type: object
          required: [leader]
          properties:
            leader: {type: boolean}
            build: {type: string, description: "The version of the node's program (Options.Build); absent if the responding node does not know it, as for release 0.1.0"}
            suffrage: {enum: [voter, nonvoter]}
            marks:
              type: array
              description: Why a live node receives no new partitions or no vote, or is losing its partitions; absent if none applies
              items: {enum: [forwards only, declines to vote, cordoned, draining, drained, leaves, may restart, suspended, flapping, lagging, unreachable, slow link, job failing, hook failing, disk full, disk slow, disk stuck, apply slow, store down]}
    Load:
      type: object
      required: [primaries, replicas, learners]
      properties:
        primaries: {type: integer}
        replicas: {type: integer, description: In-sync replicas including primaries}
        learners: {type: integer, description: Replicas that have yet to copy; 0 unless the node is active}
        lagging: {type: integer, description: Complete replicas whose tables are behind; absent if there are none}
    MeasuredLoad:
      type: object
      description: >-
        The requests that primaries have served for routes, tables, caches and state machines, and the costs that the
        application has reported. The leader measures them. Absent if it has not responded for 20 s.
      required: [window_seconds, requests_per_second, imbalance, balance_by, balanced_by, nodes, busiest_partitions, partition_rates]
      properties:
        window_seconds: {type: number, description: The approximate period; 60 unless the leader is new}
        requests_per_second: {type: number}
        imbalance: {type: number, description: "The highest share_ratio. With equal weights, the busiest node over the mean"}
        balance_by: {enum: [load, count], description: The setting}
        balanced_by: {enum: [load, count], description: What the primaries follow now}
        nodes:
          type: array
          description: The nodes that are primaries or could be, with the load of the partitions that they have now
          items:
            type: object
            required: [id, requests_per_second, share_ratio]
            properties:
              id: {type: string}
              requests_per_second: {type: number}
              share_ratio: {type: number, description: The load divided by the node's weighted share; 1 is balanced}
        busiest_partitions:
          type: array
          maxItems: 10
          items:
            type: object
            required: [id, primary, requests_per_second]
            properties:
              id: {type: string}
              primary: {type: string, description: Empty if the partition has no primary}
              requests_per_second: {type: number}
        partition_rates: {type: array, items: {type: number}, description: The load of every partition by index}
        limit:
          type: object
          description: Why a node will keep more than its share. Absent if none will. The problem uneven_load explains it.
          required: [cause, node, requests_per_second, share_ratio]
          properties:
            cause: {enum: [key, partition, one_replica, balance_by_count, paused, fixed_roles, no_better_move]}
            node: {type: string}
            partition: {type: string, description: Only for the causes key and partition}
            requests_per_second: {type: number, description: The load of the partition if there is one; else of the node}
            share_ratio: {type: number, description: That load divided by the node's share}
            key_fraction: {type: number, description: The key's part of the partition's load; only for the cause key}
    Spread:
      type: object
      description: The distribution over the active nodes that are neither cordoned nor drained
      required: [min, max, avg, imbalance]
      properties:
        min: {type: integer}
        max: {type: integer}
        avg: {type: number}
        imbalance: {type: number, description: The highest ratio of a node's count to its weighted share; 1 is even}
    Partition:
      type: object
      required: [id, primary_node, replica_nodes, epoch, state]
      properties:
        id: {type: string}
        primary_node: {type: string, description: Empty if the partition has no primary}
        replica_nodes: {type: array, items: {type: string}, description: The in-sync replicas other than the primary}
        learner_nodes: {type: array, items: {type: string}}
        out_nodes: {type: array, items: {type: string}}
        lagging_nodes: {type: array, items: {type: string}}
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
                  state: {enum: [learner, in_sync, lagging, leaving, out]}
                  pin: {type: string, enum: [replica, primary], description: What a manual move has pinned on this node.}
                  damaged: {type: boolean, description: The replica has data that is unreadable or wrong.}
                  machine_stopped: {type: boolean, description: A state machine of the replica does not apply its log.}
                  falling_behind: {type: boolean, description: The copy is slower than the writes.}
                  position:
                    type: object
                    description: The replica's last write. Its node reports it while the partition is offline.
                    properties: {epoch: {type: integer}, sequence: {type: integer}}
                  incomplete: {type: boolean, description: The replica is empty or half copied, whatever its position.}
            version: {type: integer}
            move:
              type: object
              properties:
                from: {type: string}
                to: {type: string}
                role: {type: boolean}
                stage: {enum: [prepare, revoke, settle]}
                reason: {enum: [heal, balance, load, singleton, work, drain, stop, disk, manual, pin, split]}
    Ready:
      type: object
      description: A client that may not read the rest of the API gets only the field ready.
      required: [ready]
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
    Failover:
      type: object
      description: All durations count from the origin. A duration is null until its stage has ended and this node knows it.
      required: [text, node, version, at, cause, evidence, detected_seconds, committed_seconds, served_seconds, replicated_seconds, ongoing_seconds, partition_count, refusing_count, offline_count]
      properties:
        text: {type: string, description: A summary for people}
        node: {type: string, description: The failed node; empty for the causes quorum_lost and cut_off}
        version: {type: integer, description: "The topology version that marked it as down, or the last one before the loss of quorum"}
        at: {type: string, format: date-time, description: "When the responding node applied that version, or lost its lease"}
        cause: {enum: [crash, silence, restarted, stopped, quorum_lost, cut_off]}
        evidence: {type: string, description: What proved the failure}
        measured_by: {type: string, description: The node whose clock measured the first three durations; normally the Raft leader}
        origin: {enum: [last_contact, connection_closed, quorum_lost, election, commit], description: The event from which the durations count}
        bound: {enum: [upper, lower, none], description: "upper if the origin precedes the failure, and lower if it follows the failure. none replaces lower if the node measured late, because served_seconds is then too long. The origin quorum_lost also has none."}
        detected_seconds: {type: [number, "null"], description: Until the measuring node had evidence of the failure}
        committed_seconds: {type: [number, "null"], description: "Until it had applied the new assignment, or had a quorum again"}
        served_seconds: {type: [number, "null"], description: Until all partitions accepted writes}
        replicated_seconds: {type: [number, "null"], description: Until each partition of the failed node had as many in-sync replicas as before}
        ongoing_seconds: {type: [number, "null"], description: Until now; null once the partitions are served}
        partition_count: {type: integer, description: The number of partitions that the failure has interrupted}
        refusing_count: {type: integer, description: The number of those that refuse writes now; 0 once they are served}
        offline_count: {type: integer, description: The number of refusing partitions that have no primary}
        partitions:
          type: array
          description: The first 1,024 partitions that a failed node has interrupted
          items:
            type: object
            required: [id, old_primary, new_primary]
            properties:
              id: {type: string}
              old_primary: {type: string}
              new_primary: {type: string, description: Empty while the partition is offline}
    Problem:
      type: object
      description: One thing that is wrong with the cluster. The texts may change between releases.
      required: [kind, severity, subject, message, advice]
      properties:
        kind: {type: string, description: Such as node_down or topology_differs. The Go type topology.ProblemKind lists all kinds.}
        severity: {enum: [warning, degraded, critical]}
        subject:
          type: object
          description: Empty for the whole cluster
          properties:
            node: {type: string}
            name: {type: string, description: The route or job or state machine}
            partitions: {type: array, items: {type: string}, description: Only the first if there is a name}
        message: {type: string, description: What is wrong. It names a busy key only to a client that may read all data.}
        advice: {type: string, description: What to do}
        error: {type: string, description: The application's last error. Only an operator gets it.}
        incident:
          type: object
          description: Links causes and their consequences. Absent if the problem stands alone.
          required: [id]
          properties:
            id: {type: integer, description: The same for all problems of the incident. Valid only in this response.}
            consequence: {type: boolean, description: Absent for a cause}
            repeats_advice: {type: boolean, description: A display that lists the causes first can omit this advice}
    Hooks:
      type: object
      description: The calls of the application's hooks on this node, since its start
      properties:
        calls: {type: integer}
        failures: {type: integer, description: Includes the panics}
        panics: {type: integer}
        retries: {type: integer}
        abandoned: {type: integer, description: The copies that have failed and given up their turn}
        running: {type: integer}
        waiting: {type: integer, description: The partitions that wait for a slot or a retry}
        oldest_seconds: {type: number, description: The age of the oldest role change that the hooks have not handled}
        unfinished:
          type: array
          description: >-
            At most ten partitions whose hooks for this node's own role have failed or are running. The failed ones
            come first. A failed copy stays listed while it waits for its next turn.
          items:
            type: object
            properties:
              partition: {type: string}
              role: {type: string}
              attempts: {type: integer}
              running: {type: boolean}
              failed: {type: boolean}
              seconds: {type: number}
        store:
          type: object
          description: The counters of package store. It is absent if this node does not use that package.
          properties:
            changes: {type: integer, description: "The changes that this node has applied, in any role"}
            catch_ups: {type: integer, description: Its replicas that have fetched only the changes that they had missed}
            copies: {type: integer, description: The whole partitions that it has loaded}
    RefusingWrites:
      type: object
      description: The partitions of the cluster that refuse writes. It is absent if there is none.
      required: [offline, too_few_in_sync]
      properties:
        offline: {type: integer, description: Partitions without a primary}
        too_few_in_sync: {type: integer, description: Partitions that have a primary but too few in-sync replicas for writes to tables}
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
        changes: {type: array, items: {type: string}, description: "Describes a delta to an operator, with one line for each event"}
        removed_nodes: {type: array, items: {type: string}}
        refusing_writes: {$ref: "#/components/schemas/RefusingWrites"}
        partitions: {type: array, items: {$ref: "#/components/schemas/PartitionDetail"}}
    Document:
      type: object
      required: [format, cluster, hash_config]
      properties:
        format: {type: integer, const: 1, description: The version of this document. A client must refuse any other.}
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
