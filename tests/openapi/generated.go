// Creates a volume, watches it and applies a service with a client from oapi-codegen.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"

	"generated/api"
)

const role = "go"

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func check(holds bool, response any) {
	if !holds {
		panic(fmt.Sprintf("unexpected: %s", response))
	}
}

func authorize(_ context.Context, request *http.Request) error {
	request.SetBasicAuth("ops", os.Getenv("CLUSTER_SECRET"))
	request.Header.Set("Holdfast-Errors", "json")
	return nil
}

func createVolume(ctx context.Context, client *api.ClientWithResponses) {
	agents := must(client.ListAgentsWithResponse(ctx, &api.ListAgentsParams{Connected: new(true)}))
	stream := must(client.WatchEvents(ctx, &api.WatchEventsParams{Timeout: new("60s")}))
	defer stream.Body.Close()

	agent := (*agents.JSON200)[0].Id
	volume := api.DesiredVolume{Id: "orders", Role: role, Size: new("16MiB"), Agent: &agent}
	desired := api.DesiredState{Volumes: &[]api.DesiredVolume{volume}}
	for _, change := range []api.ItemChange{"created", "unchanged"} {
		applied := must(client.ApplyStateWithResponse(ctx, nil, desired))
		check(applied.JSON200 != nil && applied.JSON200.Volumes[0].Change == change, applied.Body)
	}

	var event api.Event
	for lines := json.NewDecoder(stream.Body); event.Type != "VOLUME_UPDATED" || *event.Role != role; {
		event = api.Event{}
		must(0, lines.Decode(&event))
	}
	check((*event.Volumes)[0] == "orders" && *event.AgentId == agent, event.Cursor)

	volumes := &api.VolumeList{Volumes: *event.Added}
	destroy := api.AgentOperation{AgentId: agent, Type: "DESTROY", Destroy: volumes}
	body := api.TransactionRequest{Operations: []api.AgentOperation{destroy}}
	result := must(client.ApplyTransactionWithResponse(ctx, nil, body))
	check(result.JSON202 != nil && *result.JSON202.TransactionId != "", result.Body)
	result = must(client.ApplyTransactionWithResponse(ctx, nil, body))
	check(result.JSON400 != nil && *result.JSON400.Reason == "VOLUME_NOT_FOUND", result.Body)
}

func applyStoredService(ctx context.Context, client *api.ClientWithResponses) {
	stored := must(client.GetServiceWithResponse(ctx, "idle", nil)).JSON200.Definition
	applied := must(client.ApplyServiceWithResponse(ctx, nil, stored))
	check(applied.JSON200 != nil && applied.JSON200.Change == "unchanged", applied.Body)
}

func main() {
	url := os.Getenv("CLUSTER_URL")
	client := must(api.NewClientWithResponses(url, api.WithRequestEditorFn(authorize)))
	createVolume(context.Background(), client)
	applyStoredService(context.Background(), client)
	fmt.Println("Go client: created, watched and destroyed a volume, and applied a service")
}
