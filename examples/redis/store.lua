#!lua flags=allow-oom
-- Every call of a node runs this script. Redis runs it atomically, so nothing comes between a check and its operation.
-- Epochs and versions are strings of digits with a fixed width, because a number in Lua has only 53 bits.
-- The flag above lets the script write on a full server, because reads need epochs, and deletes need tombstones.
local state, records = KEYS[1], KEYS[2]
local operation, partition, epoch = ARGV[1], ARGV[2], ARGV[3]
local VERSION_DIGITS, PAGE_SIZE, TOMBSTONE = 40, 100, '-'
local FULL = 'FULL this server has reached maxmemory: delete keys, or raise the limit'

local function get(field) return redis.call('HGET', state, partition .. ':' .. field) or '0' end
local function set(field, value) return redis.call('HSET', state, partition .. ':' .. field, value) end
local function raise(field, value) return value > get(field) and set(field, value) end

local function is_full()
  local memory = redis.call('INFO', 'memory')
  local function bytes(name) return tonumber(memory:match('\n' .. name .. ':(%d+)')) end
  return bytes('maxmemory') > 0 and bytes('used_memory') - bytes('mem_not_counted_for_evict') > bytes('maxmemory')
end

-- The arguments are pairs of a key and a record. The newer record wins.
-- Without may_grow, merge leaves out the values that need more memory, and fails after it has stored the rest.
local function merge(may_grow)
  local reply = get('last_copy')
  for i = 4, #ARGV, 2 do
    local old, new = redis.call('HGET', records, ARGV[i]) or '', ARGV[i + 1]
    if old:sub(1, VERSION_DIGITS) < new:sub(1, VERSION_DIGITS) then
      if may_grow or #new <= #old or new:sub(VERSION_DIGITS + 1) == TOMBSTONE then
        redis.call('HSET', records, ARGV[i], new)
      else
        reply = redis.error_reply(FULL)
      end
    end
  end
  return reply
end

-- Each start of Redis has a new run_id. A server that is empty, or has loaded an old snapshot, lacks this marker.
local run_id = redis.call('INFO', 'server'):match('run_id:(%x+)')
if redis.call('HGET', state, 'run_id') ~= run_id then
  if operation ~= 'adopt' then
    return redis.error_reply('LOST this server has restarted or was flushed: wait until its node has reported that')
  end
  redis.call('DEL', state)
end

if operation == 'adopt' or operation == 'check' then
  if redis.call('INFO', 'memory'):find('maxmemory_policy:allkeys') then
    return redis.error_reply('EVICTS this server may evict whole partitions: set maxmemory-policy to noeviction')
  end
  return redis.call('HSET', state, 'run_id', run_id)
elseif operation == 'room' then
  return is_full() and redis.error_reply(FULL) or 'OK'
elseif operation == 'drop' then
  redis.call('UNLINK', records)
  return set('promoted', '0')
end

if epoch < get('epoch') then
  return redis.error_reply('FENCED the partition has a newer primary: try again')
elseif raise('epoch', epoch) then
  set('last_copy', '0')
end

if operation == 'promote' then -- The argument is a topology version. Copies from former primaries are older.
  raise('last_copy', ARGV[4])
  return set('promoted', epoch)
elseif operation == 'merge' then -- The primary has asked for room before it accepted a value.
  return merge(true)
elseif operation == 'copy' then
  return merge(not is_full())
end

-- Only the primary's server is known to be complete. One that has lost its data has also lost its promotion.
if get('promoted') ~= epoch then
  return redis.error_reply('NOTPRIMARY this server was not promoted in this epoch: try again')
elseif operation == 'read' then
  return (redis.call('HGET', records, ARGV[4]) or ''):sub(VERSION_DIGITS + 1)
elseif operation == 'scan' then -- The arguments are the learner's topology version and a cursor.
  raise('last_copy', ARGV[4])
  return redis.call('HSCAN', records, ARGV[5], 'COUNT', PAGE_SIZE)
end
