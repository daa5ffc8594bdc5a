-- The objects of Envoy's script API. Returns a function that makes the body of our coroutines.

---@type table<string, any> The functions of `api.rs` and `library.rs`.
local native = ...
local error, ipairs, next, pairs, type = error, ipairs, next, pairs, type
local setmetatable, tostring, yield = setmetatable, tostring, coroutine.yield

-- What a call waits for, and what it gets. `call.rs` has the same numbers.
local DONE, BODY, CHUNK, TRAILERS, STEP = 0, 1, 2, 3, 4
local END, WHOLE = 0, 1

---@param wanted integer
local function wait(wanted)
  local result, detail = yield(wanted)
  if result == false then
    error(detail, 0)
  end
  return result, detail
end

local LOG_METHODS = {}
for number, level in ipairs({ "Trace", "Debug", "Info", "Warn", "Err", "Critical" }) do
  LOG_METHODS["log" .. level] = function(_, message)
    native.log(number - 1, message)
  end
end

-- All requests share an object, so it takes no fields of a script.
---@param methods table<string, function>
---@param unsupported string? The methods that Envoy has and we lack.
---@param iterate function? For `pairs`.
local function object(methods, unsupported, iterate)
  for name in (unsupported or ""):gmatch("%S+") do
    methods[name] = function()
      error(name .. "() is not supported by Evenkeel", 0)
    end
  end

  return setmetatable({}, {
    __index = setmetatable(methods, { __index = LOG_METHODS }),
    __newindex = function()
      error("this object cannot store values; use the dynamic metadata", 0)
    end,
    __pairs = iterate,
    __metatable = false,
  })
end

-- A method that always returns this value.
local function constant(value)
  return function()
    return value
  end
end

-- Iterates over a copy, so the script may edit the headers meanwhile.
---@param methods table<string, function>
local function headers(methods)
  local list = methods.list
  methods.list = nil

  return object(methods, nil, function()
    local fields, at = list(), -1
    return function()
      at = at + 2
      return fields[at], fields[at + 1]
    end
  end)
end

local buffer = object(native.buffer)
local trailers = headers(native.trailers)

local metadata = object({
  get = function(_, key)
    return native.metadata()[key]
  end,
}, nil, function()
  return next, native.metadata()
end)

local dynamic_metadata = object({
  get = function(_, namespace)
    return native.dynamic_metadata(namespace)[namespace]
  end,
  set = function(_, namespace, key, value)
    native.set_metadata(namespace, key, value)
  end,
}, nil, function()
  return next, native.dynamic_metadata()
end)

-- A method that returns a fact about the TLS session.
---@param name string
local function of_session(name)
  return function()
    return native.tls()[name]
  end
end

local ssl = object({
  tlsVersion = of_session("version"),
  peerCertificatePresented = of_session("has_certificate"),
  peerCertificateValidated = of_session("has_certificate"),
  sha256PeerCertificateDigest = of_session("fingerprint"),
  subjectPeerCertificate = of_session("subject"),
  uriSanPeerCertificate = of_session("uris"),
  dnsSansPeerCertificate = of_session("hosts"),
}, native.unsupported.ssl)

local function ssl_if_any()
  return native.tls() and ssl
end

local stream_info = object({
  protocol = native.protocol,
  routeName = native.route,
  downstreamRemoteAddress = native.client_address,
  downstreamDirectRemoteAddress = native.peer_address,
  downstreamLocalAddress = native.local_address,
  downstreamDirectLocalAddress = native.local_address,
  downstreamSslConnection = ssl_if_any,
  dynamicMetadata = constant(dynamic_metadata),
  requestedServerName = function()
    local session = native.tls()
    return session and session.server_name or ""
  end,
}, native.unsupported.stream_info)

local connection = object({ ssl = ssl_if_any }, "streamInfo")

EnvoyTimestampResolution = { MILLISECOND = 0, MICROSECOND = 1 }

---@param resolution integer?
local function timestamp(_, resolution)
  local microseconds = native.unix_microseconds()
  return resolution == 1 and microseconds or microseconds // 1000
end

local request_headers = headers(native.request_headers)

local shared = {
  requestHeaders = constant(request_headers),
  metadata = constant(metadata),
  filterContext = constant(metadata),
  streamInfo = constant(stream_info),
  connection = constant(connection),
  timestamp = timestamp,
  setPool = native.routing.setPool,
  setLabel = native.routing.setLabel,
  setTarget = native.routing.setTarget,
  setHashKey = native.routing.setHashKey,
  setLogField = native.routing.setLogField,
}

function shared.timestampString(_, resolution)
  return tostring(timestamp(nil, resolution))
end

function shared.base64Escape(_, text)
  return native.codecs.base64_encode(text)
end

function shared.base64Decode(_, text)
  return native.codecs.base64_decode(text)
end

---@param key string In DER.
---@param length integer
function shared.importPublicKey(_, key, length)
  return { get = constant(key:sub(1, length)) }
end

function shared.verifySignature(_, hash, key, signature, signature_length, data, data_length)
  if native.verify(hash, key, signature:sub(1, signature_length), data:sub(1, data_length)) then
    return true, nil
  end
  return false, "Failed to verify digest."
end

---@param always_wraps boolean?
function shared.body(_, always_wraps)
  if wait(BODY) ~= END or native.has_empty_buffer(always_wraps) then
    return buffer
  end
  return nil
end

-- The empty chunk with which Envoy ends a body. What a script writes into it follows the last chunk.
local function final_chunk()
  local start = buffer:length()
  return object({
    length = function()
      return buffer:length() - start
    end,
    getBytes = function(_, index, length)
      return buffer:getBytes(index < 0 and index or start + index, length)
    end,
    setBytes = function(_, text)
      return native.replace_from(start, text)
    end,
  })
end

function shared.bodyChunks()
  local has_ended, is_whole, needs_final_chunk = false, false, false
  return function()
    if not has_ended then
      local result = wait(CHUNK)
      is_whole = result == WHOLE
      has_ended = result == END or is_whole
      needs_final_chunk = has_ended and native.needs_final_chunk()
      if result ~= END then
        return buffer
      end
    end

    -- A short body is exactly one chunk, unless the script has held it back.
    if needs_final_chunk and (not is_whole or buffer:length() == 0) then
      needs_final_chunk = false
      native.set_at_final_chunk(true)
      return final_chunk()
    end
    native.set_at_final_chunk(false)
    return nil
  end
end

function shared.trailers()
  wait(TRAILERS)
  return native.has_trailers() and trailers or nil
end

function shared.respond(_, fields, body)
  native.respond(fields, body)
  wait(STEP)
end

---@param options table|number|nil Or only the timeout in milliseconds.
---@param is_asynchronous boolean?
function shared.httpCall(_, pool, fields, body, options, is_asynchronous)
  if type(options) ~= "table" then
    options = { timeout_ms = options, asynchronous = is_asynchronous }
  end
  native.http_call(pool, fields, body, options)

  local response_fields, response_body = wait(STEP)
  if response_fields ~= END then
    return response_fields, response_body
  end
end

---@param own_headers table
local function handle(own_headers)
  local methods = { headers = constant(own_headers) }
  for name, method in pairs(shared) do
    methods[name] = method
  end

  return object(methods, native.unsupported.handle)
end

local request_handle = handle(request_headers)
local response_handle = handle(headers(native.response_headers))

---@param on_request function?
---@param on_response function?
return function(on_request, on_response)
  return function(is_response)
    while true do
      if is_response then
        on_response(response_handle)
      else
        on_request(request_handle)
      end
      is_response = yield(DONE)
    end
  end
end
