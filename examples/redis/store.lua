#!lua flags=allow-oom
-- Every call of a node runs this script. Redis runs it atomically, so nothing comes between a check and its operation.
-- The flag above lets the script write on a full server, which must keep up with its primaries.
local state, operation, fence = KEYS[1], ARGV[1], ARGV[2]
local PAGE_SIZE = 100

local function get(field) return redis.call('HGET', state, field) or '' end
local function set(field, value) return redis.call('HSET', state, field, value) end
local function info(section, name) return redis.call('INFO', section):match('\n' .. name .. ':(%w+)') end

-- Each start of Redis has a new run_id. A bookmark from a snapshot does not count, because later writes are lost.
local run_id = info('server', 'run_id')
if get('run_id') ~= run_id then
  redis.call('HSET', state, 'run_id', run_id, 'bookmark', '', 'fence', fence)
end

if tonumber(fence) < tonumber(get('fence')) then
  return redis.error_reply('LATE the node has given up on this call, or its clock was set back: try again')
elseif fence ~= get('fence') then
  set('fence', fence)
end

if operation == 'bookmark' then
  if info('memory', 'maxmemory_policy') == 'allkeys' then
    return redis.error_reply('EVICTS this server may evict whole partitions: set maxmemory-policy to noeviction')
  end
  return get('bookmark')
elseif operation == 'swap' then
  return get('bookmark') == ARGV[3] and set('bookmark', ARGV[4]) or 0
elseif get('bookmark') == '' then
  return redis.error_reply('LOST this server has restarted or was flushed: wait until its node has reported that')
elseif operation == 'apply' then -- Each change has a hash in KEYS, and a field and its data in ARGV.
  for i = 2, #KEYS do
    local field, data = ARGV[2 * i - 1], ARGV[2 * i]
    if data == '' then
      redis.call('HDEL', KEYS[i], field)
    else
      redis.call('HSET', KEYS[i], field, data)
    end
  end
  return 0
elseif operation == 'read' then
  return redis.call('HGET', KEYS[2], ARGV[3]) or ''
elseif operation == 'scan' then
  return redis.call('HSCAN', KEYS[2], ARGV[3], 'COUNT', PAGE_SIZE)
elseif operation == 'drop' then
  return redis.call('UNLINK', KEYS[2]) -- Redis frees the memory in the background.
elseif operation == 'full' then
  local limit = tonumber(info('memory', 'maxmemory'))
  local used = info('memory', 'used_memory') - info('memory', 'mem_not_counted_for_evict')
  return limit > 0 and used > limit and 1 or 0
end
