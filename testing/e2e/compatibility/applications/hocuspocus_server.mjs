// A Hocuspocus server that uses database 1. It tells its parent its port, and then the text of each
// document that it stores. It exits when the parent disconnects.

import { Redis } from "@hocuspocus/extension-redis";
import { Server } from "@hocuspocus/server";

const { hostname, port } = new URL(process.env.RINGKV_URL);
const server = new Server({
  address: "127.0.0.1",
  port: 0,
  quiet: true,
  debounce: 100,
  extensions: [new Redis({ host: hostname, port: Number(port), options: { db: 1 } })],
  async onStoreDocument({ document }) {
    process.send(document.getText().toString());
  },
});

await server.listen();
process.send(server.address.port);
process.on("disconnect", () => process.exit());
