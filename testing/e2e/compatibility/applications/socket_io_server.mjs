// A Socket.IO chat server. Its argument names the function of the Redis adapter that it uses. It
// tells its parent its port, and exits when the parent disconnects.

import { createServer } from "node:http";

import adapters from "@socket.io/redis-adapter";
import { createClient } from "redis";
import { Server } from "socket.io";

const connect = () => createClient({ url: process.env.RINGKV_URL }).connect();
const [publisher, subscriber] = [await connect(), await connect()];
const http = createServer();
const io = new Server(http, { adapter: adapters[process.argv[2]](publisher, subscriber) });

io.on("connection", (socket) => {
  socket.on("join", async (room, reply) => {
    await socket.join(room);
    // The adapter does not wait for its subscriptions. They are complete once this has returned.
    await subscriber.ping();
    reply();
  });
  socket.on("say", (room, message) => io.to(room).emit("said", message));
  socket.on("members", async (room, reply) => {
    reply((await io.in(room).fetchSockets()).map((member) => member.id));
  });
  socket.on("poll", async (reply) => reply(await io.timeout(30_000).emitWithAck("vote")));
});

http.listen(0, "127.0.0.1", () => process.send(http.address().port));
process.on("disconnect", () => process.exit());
