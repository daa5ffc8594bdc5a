-- The API of scripts that the release added, as far as a request without a token can use it.
function envoy_on_request(handle)
  if handle:headers():get(":path") == "/local" then
    handle:respond({ [":status"] = "418" }, "own")
  end

  assert("n" .. 2 ^ 10 == "n1024" and "max-age=" .. 120 / 2 == "max-age=60")
  assert(tonumber("0xff", 16) == 255)
  assert(("abc"):sub(1, 2.5) == "ab" and ("a"):rep(2.5) == "aa")

  handle:headers():replace(":path", "/new")
  handle:setPool("other")
end

function envoy_on_response(handle)
  if handle:headers():get(":status") ~= "200" then
    return
  end
  assert(tonumber(handle:headers():get("x-envoy-upstream-service-time")) >= 0)
  handle:headers():replace(":status", "202")

  -- An empty chunk ends the body, and takes what the script has held back.
  for chunk in handle:bodyChunks() do
    chunk:setBytes(chunk:length() == 0 and "other" or "")
  end
end
