-- Runs the steps that the header `x-case` names, and notes what they return.

local numbers = require("numbers")

-- A key of the curve P-256, and its signature of "text".
local KEY = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEFx5IQLxhdgDLjjJwvyahk7SbWKmIjkN7e+n2IF4mIObw+z+LQONYw6+yn05JzZjkVquNsgZ9uCNPb191Qb1DXg=="
local SIGNATURE = "MEUCIQDwya/kD3rEZ5QUI5RWf8XEaMn7dnsMaFYhUOjj6kwUiAIgOj4A+WIohiq6zb+MIeX9G4pRFCaoEHO/W/JSx1iwmoM="

local steps, notes, case = {}, {}, nil

local function text_of(buffer)
  return buffer:getBytes(0, buffer:length())
end

local function call_to(path)
  return { [":method"] = "POST", [":path"] = path, [":authority"] = "a.test" }
end

function steps.nothing() end

function steps.read(h)
  local headers, listed = h:headers(), 0
  for name in pairs(headers) do
    listed = listed + (name == "x-a" and 1 or 0)
  end
  return headers:get("X-A"), headers:getAtIndex("x-a", 1), headers:getNumValues("x-a"), listed,
    headers:get(":path") or headers:get(":status"), headers:get(":scheme"), (headers:get(":authority"))
end

function steps.add(h)
  h:headers():add("x-a", 4 / 2)
end

function steps.remove(h)
  h:headers():remove("x-a")
end

function steps.replace(h)
  local path = h:headers():get(":path")
  h:headers():replace("x-a", "3")
  if path then
    h:headers():replace(":path", path .. "?a")
  else
    h:headers():replace(":status", 201)
    h:headers():setHttp1ReasonPhrase("Made")
  end
end

function steps.body(h)
  local body = h:body()
  return body and text_of(body), body and body:getBytes(0.5, 1.5)
end

function steps.set_body(h)
  return h:body(true):setBytes("other")
end

function steps.chunks(h)
  local lengths = {}
  for chunk in h:bodyChunks() do
    lengths[#lengths + 1] = chunk:length()
    chunk:setBytes(text_of(chunk):upper())
  end
  return unpack(lengths)
end

-- Holds a chunked body back, and writes it into the empty chunk at its end.
function steps.flush(h)
  local held = ""
  for chunk in h:bodyChunks() do
    if case.kind == "chunked" then
      held = held .. text_of(chunk)
      chunk:setBytes(chunk:length() == 0 and held .. "!" or "")
    end
  end
end

function steps.trailers(h)
  local trailers = h:trailers()
  if trailers then
    trailers:replace("grpc-message", "edited")
  end
  return trailers and trailers:get("grpc-status")
end

function steps.respond(h)
  h:respond({ [":status"] = "403", ["x-a"] = { "4", "5" } }, "100% dénied\n")
end

function steps.respond_empty(h)
  h:respond({ [":status"] = "429", ["content-type"] = "text/html" })
end

function steps.respond_grpc(h)
  h:respond({ [":status"] = "200", ["grpc-status"] = "5", ["grpc-message"] = "own" })
end

function steps.call(h)
  local headers, body = h:httpCall("app", call_to("/chunked"), "ask", 60000)
  local _, none = h:httpCall("app", call_to("/empty"), nil, { timeout_ms = 60000 })
  return headers[":status"], headers["x-a"], body, none, type(headers["x-envoy-upstream-service-time"])
end

function steps.call_async(h)
  return h:httpCall("app", call_to("/empty"), "", 60000, true)
end

function steps.metadata(h)
  local dynamic = h:streamInfo():dynamicMetadata()
  local before = dynamic:get("own")
  dynamic:set("own", "a", { b = 1.5, c = { "d" } })

  local after = dynamic:get("own").a
  return type(before), after.b, after.c[1], h:metadata():get("limit"), h:filterContext():get("limit")
end

-- What Envoy's other filters leave for scripts.
function steps.implicit(h)
  local claims = h:streamInfo():dynamicMetadata():get("envoy.filters.http.jwt_authn").jwt_payload
  local time = h:headers():get("x-envoy-upstream-service-time")
  return claims.sub, claims.groups[2], "at " .. claims.exp, time and time:find("^%d+$")
end

function steps.info(h)
  local info = h:streamInfo()
  local addresses = info:downstreamRemoteAddress() .. info:downstreamDirectRemoteAddress()
    .. info:downstreamLocalAddress() .. info:downstreamDirectLocalAddress()
  return info:protocol(), info:routeName(), info:requestedServerName(), info:downstreamSslConnection(),
    h:connection():ssl(), select(2, addresses:gsub("127%.0%.0%.1:", "")), h:requestHeaders():get(":method")
end

function steps.utilities(h)
  for _, level in ipairs({ "Trace", "Debug", "Info", "Warn", "Err", "Critical" }) do
    h["log" .. level](h, level)
  end

  local der, signature = h:base64Decode(KEY), h:base64Decode(SIGNATURE)
  local key = h:importPublicKey(der, #der):get()
  return h:base64Escape("a?>"), #tostring(h:timestamp()),
    #h:timestampString(EnvoyTimestampResolution.MICROSECOND),
    h:verifySignature("sha256", key, signature, #signature, "text", 4),
    (h:verifySignature("sha256", key, signature, #signature, "next", 4))
end

local function describe(is_ok, ...)
  local words = {}
  for index = 1, select("#", ...) do
    words[index] = tostring((select(index, ...)))
  end
  return is_ok and "(" .. table.concat(words, ", ") .. ")" or "error"
end

local function run(h)
  for name in case.steps:gmatch("%S+") do
    local index = #notes + 1
    notes[index] = name .. ": ends"

    local result = describe(pcall(steps[name], h))
    notes[index] = name ~= "nothing" and name .. ": " .. result or nil
    if result == "error" then
      return
    end
  end
end

local function page(path)
  local lines = path == "/notes" and notes or {}
  for name in pairs(path == "/steps" and steps or {}) do
    lines[#lines + 1] = name
  end
  for name, compute in pairs(path == "/numbers" and numbers or {}) do
    lines[#lines + 1] = name .. ": " .. describe(pcall(compute))
  end

  table.sort(lines)
  return table.concat(lines, "\n")
end

function envoy_on_request(h)
  local direction, kind, names = (h:headers():get("x-case") or ""):match("(%S+) (%S+) (.*)")
  case = { direction = direction, kind = kind, steps = names }
  if direction == nil then
    h:respond({ [":status"] = "200" }, page(h:headers():get(":path")))
  end

  notes = {}
  if direction == "request" then
    run(h)
  end
end

function envoy_on_response(h)
  if case.direction == "response" then
    run(h)
  end
end
