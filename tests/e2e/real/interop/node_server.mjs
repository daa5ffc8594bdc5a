// An HTTP/2 server with the default limits of Node.js. Arguments: port, PEM file.
import { readFileSync } from "node:fs";
import { constants, createSecureServer } from "node:http2";

const pem = readFileSync(process.argv[3]);
const large = Buffer.alloc(20_000_000);
let hasRefused = false;

function respond(request, response, received) {
  switch (request.url) {
    case "/large-with-length":
      return response.writeHead(200, { "content-length": large.length }).end(large);
    case "/large":
      return response.end(large);
    case "/quiet":
      return response.writeHead(200).write("x");
    case "/compute":
      // Blocks the event loop, so that no PING is acknowledged.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20_000);
      break;
    case "/refuse-once":
      if (!hasRefused) {
        hasRefused = true;
        return request.stream.close(constants.NGHTTP2_REFUSED_STREAM);
      }
  }
  response.end(String(received));
}

createSecureServer({ key: pem, cert: pem, allowHTTP1: true }, (request, response) => {
  let received = 0;
  request.on("data", (data) => (received += data.length));
  request.on("end", () => respond(request, response, received));
})
  .on("session", (session) => session.on("ping", () => console.log("pinged")))
  .on("upgrade", (_, socket) => {
    socket.write("HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n");
    socket.write("sec-websocket-accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\n");
    socket.pipe(socket);
  })
  .listen(Number(process.argv[2]), "127.0.0.1");
