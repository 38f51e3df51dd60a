-- Every call of a node runs this script. Redis runs it atomically, so nothing comes between a check and its operation.
-- Epochs and versions are strings of digits with a fixed width, because a number in Lua has only 53 bits.
local state, records = KEYS[1], KEYS[2]
local operation, partition, epoch = ARGV[1], ARGV[2], ARGV[3]
local VERSION_DIGITS, PAGE_SIZE = 40, 100

local function get(field) return redis.call('HGET', state, partition .. ':' .. field) or '0' end
local function set(field, value) return redis.call('HSET', state, partition .. ':' .. field, value) end
local function raise(field, value) return value > get(field) and set(field, value) end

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
  return redis.call('HSET', state, 'run_id', run_id) -- This write also fails if the server is full.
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
elseif operation == 'merge' then -- The arguments are pairs of a key and a record. The newer record wins.
  for i = 4, #ARGV, 2 do
    local old = redis.call('HGET', records, ARGV[i]) or ''
    if old:sub(1, VERSION_DIGITS) < ARGV[i + 1]:sub(1, VERSION_DIGITS) then
      redis.call('HSET', records, ARGV[i], ARGV[i + 1])
    end
  end
  return get('last_copy')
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
