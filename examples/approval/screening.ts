/** Stands in for a company's screening API. Usage: node screening.ts PORT */
import { createServer } from "node:http"

createServer(({ url = "" }, response) => {
  const payee = new URLSearchParams(url.split("?")[1]).get("payee")
  response.end(JSON.stringify(payee !== "mallory"))
}).listen(Number(process.argv[2]), "127.0.0.1", () => console.log("serving the screening API"))
